//! The profile of some hardware: what each unit of work costs there.

use huntlog_util::input;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;

pub(super) const FORMAT: u32 = 1;

macro_rules! terms {
    ($( $name:ident $what:literal; )*) => {
        /// A number for each unit of work: either the amounts of one second, or the cost of each unit.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
        pub(crate) struct Terms { $( #[doc = $what] pub $name: f64, )* }

        impl Terms {
            /// The name of each unit, in the order of [`Self::values`].
            pub(crate) const NAMES: [&str; TERMS] = [$( $what ),*];

            /// Returns the numbers in order.
            pub(crate) fn values(&self) -> [f64; TERMS] {
                [$( self.$name ),*]
            }

            pub(super) fn from_values([$( $name ),*]: [f64; TERMS]) -> Self {
                Self { $( $name ),* }
            }
        }
    };
}

pub(super) const TERMS: usize = 11;

terms! {
    second "an idle second";
    request "a request";
    entry "a log entry";
    event "an event";
    byte "a byte of payload";
    small_byte "a byte in a small entry, on top";
    filtered "an event that a filter looks at";
    message "a message to a subscriber";
    subscribed "an event for a subscriber";
    delivery "a delivery to a worker";
    sent_byte "a byte for either";
}

impl Terms {
    /// Returns what `work` costs at these costs.
    pub(crate) fn of(&self, work: &Self) -> f64 {
        (self.values().iter().zip(work.values()))
            .map(|(cost, amount)| cost * amount)
            .sum()
    }
}

/// A value for each thing that work uses up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Costs<T> {
    pub leader_cpu_seconds: T,
    pub follower_cpu_seconds: T,
    /// CPU time of the load generator, which counts where it shares the nodes' machine.
    pub generator_cpu_seconds: T,
    pub written_bytes: T,
    pub log_bytes: T,
    /// Bytes to and from clients.
    pub client_bytes: T,
    /// Bytes between the leader and one follower.
    pub peer_bytes: T,
}

/// Where and when a profile was measured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub measured_at: String,
    pub machine: String,
    /// The versions of the nodes and of the load generator.
    pub build: String,
    /// The replicas of the measured partition.
    pub replicas: u32,
    /// Whether the nodes and the load generator shared one machine.
    pub is_shared: bool,
    pub has_tls: bool,
}

/// One of the loads that a profile is fitted to. Amounts are those of one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProfileRun {
    /// Whether it sent as much as the cluster would take.
    pub is_saturating: bool,
    /// The work that was done.
    pub work: Terms,
    pub used: Costs<f64>,
    /// The syncs of one replica.
    pub syncs: f64,
    /// The time that they took.
    pub sync_seconds: f64,
    /// The median latency of an append.
    pub append_seconds: f64,
    /// The resident memory of the largest node.
    pub memory_bytes: f64,
}

/// The costs of work on some hardware.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub format: u32,
    /// Where and when it was measured.
    pub origin: Origin,
    /// The cost of each unit of work.
    pub costs: Costs<Terms>,
    /// The mean error of these costs over the profile's own runs, as a share.
    pub errors: Costs<f64>,
    /// The most work of one second in any run.
    pub most: Terms,
    /// The largest payload of any run.
    pub payload_bytes_max: f64,
    /// The memory of a node under load, without players.
    pub memory_bytes: f64,
    /// The memory of one player.
    pub player_bytes: f64,
    /// The time of one sync under the lightest load.
    pub sync_seconds: f64,
    /// The median latency of an append under that load.
    pub append_seconds: f64,
    /// The most bytes that a node wrote for each second of syncing.
    pub disk_bytes_per_second: f64,
    /// The time between the entries of a partition that has requests waiting, on idle cores.
    pub entry_seconds: f64,
    /// The cores that a saturated partition kept busy on the leader's machine.
    pub saturated_cores: f64,
    /// The fewest entries that it still wrote in a second.
    pub saturated_entries: f64,
    /// The measurements behind all this. The planner does not read them.
    #[serde(default)]
    pub runs: Vec<ProfileRun>,
}

impl Profile {
    /// Returns the profile that this program was released with.
    pub(crate) fn built_in() -> Self {
        Self::parse(include_bytes!("built-in-profile.json")).expect("a test reads it")
    }

    /// Parses the file that `bench profile` writes.
    ///
    /// # Errors
    /// When it is not such a file, or has a figure that no measurement gives.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        let unfit = |why: String| {
            Failure::Usage(format!(
                "{why}; expected a file from `huntctl bench profile`"
            ))
        };
        let text = input::text(bytes).map_err(|error| unfit(error.to_string()))?;
        let profile: Self = serde_json::from_str(text).map_err(|error| unfit(error.to_string()))?;
        profile.check().map_err(unfit).map(|()| profile)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.format != FORMAT {
            return Err(format!(
                "format {} is not known, only {FORMAT}",
                self.format
            ));
        }
        let divisors = [
            ("origin.replicas", f64::from(self.origin.replicas)),
            ("disk_bytes_per_second", self.disk_bytes_per_second),
            ("entry_seconds", self.entry_seconds),
            ("saturated_cores", self.saturated_cores),
        ];
        if let Some((key, _)) = divisors
            .iter()
            .find(|(_, value)| !value.is_normal() || *value < 0.0)
        {
            return Err(format!("{key} must be above zero"));
        }
        let costs = self.costs.values().into_iter().flat_map(|it| it.values());
        let others = [
            self.memory_bytes,
            self.player_bytes,
            self.append_seconds,
            self.saturated_entries,
        ];
        match costs
            .chain(others)
            .all(|value| (0.0..1e15).contains(&value))
        {
            true => Ok(()),
            false => Err("a cost is negative or too large".to_owned()),
        }
    }
}

impl<T: Copy> Costs<T> {
    /// Returns the values in the order of the fields.
    pub(crate) fn values(&self) -> [T; 7] {
        [
            self.leader_cpu_seconds,
            self.follower_cpu_seconds,
            self.generator_cpu_seconds,
            self.written_bytes,
            self.log_bytes,
            self.client_bytes,
            self.peer_bytes,
        ]
    }

    pub(super) fn from_fn(value: impl Fn(usize) -> T) -> Self {
        Self {
            leader_cpu_seconds: value(0),
            follower_cpu_seconds: value(1),
            generator_cpu_seconds: value(2),
            written_bytes: value(3),
            log_bytes: value(4),
            client_bytes: value(5),
            peer_bytes: value(6),
        }
    }
}

impl Costs<f64> {
    /// Returns the CPU time of all replicas.
    pub(crate) fn nodes_cpu(&self, replicas: u32) -> f64 {
        self.leader_cpu_seconds + f64::from(replicas - 1) * self.follower_cpu_seconds
    }
}
