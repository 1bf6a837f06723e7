//! The arguments of `huntctl group`.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use huntlog_client::proto::{self, control_group_request::Action};
use huntlog_util::time::{parse_duration, parse_time};

use crate::flags::{FilterArguments, stale};

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Create a group in every partition. It starts at the end of the log by default. Safe to
    /// repeat.
    #[command(mut_arg("partition", |it| it.help("Create the group in this partition only, to start at an offset. Workers need the group in every partition")))]
    Create(CreateArguments),
    /// Change the given settings, in every partition. Safe to repeat.
    Update {
        group: String,
        #[command(flatten)]
        policy: PolicyArguments,
    },
    /// Show a group's settings, lag and workers. Exits with 3 if its partitions differ.
    #[command(arg = stale())]
    Get { group: String },
    /// List all groups, with their lag.
    #[command(arg = stale())]
    List,
    /// Show a group's lag until interrupted.
    #[command(arg = stale())]
    Watch {
        group: String,
        /// The time between two lines.
        #[arg(long, value_parser = parse_duration, default_value = "1s")]
        interval: Duration,
        /// Stop once nothing is left to do. Exits with 3 then if retention has deleted events.
        #[arg(long)]
        until_done: bool,
    },
    /// Delete a group, with its progress and its parked events. Safe to repeat.
    Delete { group: String },
    /// Stop a group's deliveries.
    Pause {
        group: String,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// End a pause.
    Resume {
        #[arg(required_unless_present = "all")]
        group: Option<String>,
        /// Every paused group, whatever the reason for its pause.
        #[arg(long, conflicts_with = "group")]
        all: bool,
    },
    /// Deliver everything from another position on. Attempts and holds are forgotten.
    #[command(group = clap::ArgGroup::new("to").required(true).args(["beginning", "end", "to_offset", "to_time"]))]
    Reset(ResetArguments),
    /// List the keys that wait for a retry or are held.
    #[command(arg = stale())]
    Keys {
        group: String,
        /// Also list the keys with deliveries in flight.
        #[arg(long)]
        all: bool,
    },
    /// Stop the deliveries of a key.
    Hold {
        #[command(flatten)]
        key: KeyArguments,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// End a key's hold or backoff, and forget its failed attempts; or do so for many held keys.
    #[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["hunt", "all", "of_hunt", "reason_contains"]))]
    Release(ReleaseArguments),
    /// Accept that retention has deleted events, so that it is no longer reported. The group's
    /// progress stays as it is. Safe to repeat.
    AcknowledgeLoss {
        group: String,
        /// Why the events need no handler, for the audit log.
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Settle a key's failing event without a handler, and release the key.
    Skip {
        #[command(flatten)]
        key: KeyArguments,
        /// The offset of the last event to skip; by default the event that has failed.
        #[arg(long)]
        through: Option<u64>,
    },
    /// Show, replay and discard parked events.
    #[command(subcommand)]
    Parked(ParkedCommand),
    /// Run a command for each delivery: a durable handler in any language.
    #[command(after_help = WORK_HELP)]
    Work(WorkArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArguments {
    pub group: String,
    #[command(flatten)]
    pub filter: FilterArguments,
    /// Which events are delivered in order.
    #[arg(long, value_enum, default_value = "hunt")]
    pub ordering: Ordering,
    #[command(flatten)]
    pub policy: PolicyArguments,
    #[command(flatten)]
    pub start: PositionArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ResetArguments {
    pub group: String,
    #[command(flatten)]
    pub to: PositionArguments,
    /// Only this partition; by default all.
    #[arg(long)]
    pub partition: Option<u32>,
    /// Change nothing, and count the events that would be delivered.
    #[arg(long)]
    pub dry_run: bool,
    /// The request id that a failed run printed, to finish that run without repeating any of it.
    #[arg(long, value_name = "ID")]
    pub request_id: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct ReleaseArguments {
    pub group: String,
    #[arg(conflicts_with_all = ["all", "of_hunt", "reason_contains"])]
    pub hunt: Option<String>,
    /// The player, if the group's ordering is by player.
    pub player: Option<String>,
    /// Every held key.
    #[arg(long)]
    pub all: bool,
    /// The held keys of this hunt.
    #[arg(long = "hunt", value_name = "HUNT", value_parser = NonEmptyStringValueParser::new())]
    pub of_hunt: Option<String>,
    /// The held keys whose reason contains this text.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub reason_contains: Option<String>,
}

const WORK_HELP: &str = "\
The command gets the delivery's events on standard input, one JSON object a line, and
HUNTLOG_GROUP, HUNTLOG_PARTITION, HUNTLOG_OFFSET, HUNTLOG_ATTEMPT and HUNTLOG_FENCE in its
environment.

Its exit status:
  0   done
  75  retry, after the group's backoff
  69  unavailable: the attempt is not counted, and the key waits
  65  park the event
Any other end is a retry. The stored reason has the kind of end, and none of the output.

Processes that the command leaves behind are killed once its output has ended, after 5 s at most.
With --append, the attempt has failed if standard output is still open by then.

--timeout limits each run [default: 1m]: its process group gets SIGTERM, and SIGKILL 5 s later.
SIGTERM or Ctrl-C lets the running commands finish; a second one kills them.";

#[derive(Debug, Args)]
pub(crate) struct WorkArguments {
    pub group: String,
    /// The command with its arguments, quoted as in a shell. For pipes, use sh -c '...'.
    #[arg(long, value_name = "COMMAND")]
    pub exec: String,
    /// The most commands that run at a time.
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=2_048))]
    pub jobs: u16,
    /// The worker's name; by default a random one. A restart under the same name gets its keys at
    /// once, without waiting for the lease to end.
    #[arg(long)]
    pub name: Option<String>,
    /// Append the events that the command prints, as JSON objects, exactly once.
    #[arg(long)]
    pub append: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ParkedCommand {
    /// List the parked events.
    #[command(arg = stale())]
    List { group: String },
    /// Show one parked event with its content.
    #[command(arg = stale())]
    Show {
        group: String,
        offset: u64,
        /// The event's partition, if several have an event parked at this offset.
        #[arg(long)]
        partition: Option<u32>,
    },
    /// Give parked events one more attempt. If it fails, they stay parked. Those of a held key wait
    /// for its release.
    Replay(SelectionArguments),
    /// Forget parked events.
    Discard {
        #[command(flatten)]
        selection: SelectionArguments,
        /// Why they need no handler, for the audit log.
        #[arg(long)]
        reason: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SelectionArguments {
    pub group: String,
    /// Only the events at these offsets.
    #[arg(long)]
    pub offset: Vec<u64>,
    /// Only the events of this hunt.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub hunt: Option<String>,
    /// Only the events whose reason contains this text.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub reason_contains: Option<String>,
    /// The most events in each partition, oldest first; by default all.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only this partition; by default all.
    #[arg(long)]
    pub partition: Option<u32>,
    /// The request id that a failed run printed, to finish that run without repeating any of it.
    #[arg(long, value_name = "ID")]
    pub request_id: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct KeyArguments {
    pub group: String,
    pub hunt: String,
    /// The player, if the group's ordering is by player.
    pub player: Option<String>,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct PositionArguments {
    /// The first event that is still kept.
    #[arg(long)]
    pub beginning: bool,
    /// After the last event.
    #[arg(long)]
    pub end: bool,
    /// This offset, which belongs to one partition.
    #[arg(long, value_name = "OFFSET", visible_alias = "from-offset")]
    pub to_offset: Option<u64>,
    /// The first event committed at this time or later, such as 2027-03-16T19:00:00Z.
    #[arg(long, value_parser = parse_time, value_name = "TIME", visible_alias = "from-time")]
    pub to_time: Option<prost_types::Timestamp>,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyArguments {
    /// How long an unresponsive worker keeps its keys, 2s to 5m [new groups: 10s].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub lease: Option<Duration>,
    /// The most attempts at one event; 0 means no limit [new groups: 10].
    #[arg(long)]
    pub max_deliveries: Option<u32>,
    /// The delay after the first failed attempt [new groups: 1s].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub backoff: Option<Duration>,
    /// The longest delay [new groups: 10m].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub backoff_max: Option<Duration>,
    /// Each delay as a percentage of the one before [new groups: 200].
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..))]
    pub backoff_factor: Option<u32>,
    /// The most that jitter takes off a delay [new groups: 20].
    #[arg(long, value_name = "PERCENT")]
    pub jitter: Option<u32>,
    /// The action when an event's last attempt fails [new groups: hold].
    #[arg(long, value_enum)]
    pub on_exhausted: Option<OnExhausted>,
    /// The action when a hunt's rules reject an effect of a delivery [new groups: park].
    #[arg(long, value_enum)]
    pub on_rejected: Option<OnRejected>,
    /// The most deliveries that one worker has in flight [new groups: 256].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub max_in_flight: Option<u32>,
    /// The most events in one delivery [new groups: 1].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub key_batch: Option<u32>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Ordering {
    /// Those of one hunt.
    Hunt,
    /// Those of one player in a hunt.
    Player,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum OnExhausted {
    /// The key waits for an operator, and its order is kept.
    Hold,
    /// The event is parked, and the key goes on.
    Park,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum OnRejected {
    /// The delivery is done, and its other effects are appended.
    Done,
    /// No effect is appended, and the attempt has failed.
    Retry,
    /// No effect is appended, and the event is parked.
    Park,
}

impl PolicyArguments {
    /// Returns `base` with the settings that were given.
    pub(super) fn over(self, base: proto::GroupPolicy) -> proto::GroupPolicy {
        let duration = |given: Option<Duration>| given.and_then(|it| it.try_into().ok());
        let on_exhausted = self.on_exhausted.map(|given| match given {
            OnExhausted::Hold => proto::OnExhausted::HoldKey.into(),
            OnExhausted::Park => proto::OnExhausted::ParkEvent.into(),
        });
        let on_rejected = self.on_rejected.map(|given| match given {
            OnRejected::Done => proto::OnRejected::Done.into(),
            OnRejected::Retry => proto::OnRejected::Retry.into(),
            OnRejected::Park => proto::OnRejected::Park.into(),
        });
        proto::GroupPolicy {
            on_rejected: on_rejected.unwrap_or(base.on_rejected),
            lease: duration(self.lease).or(base.lease),
            max_deliveries: self.max_deliveries.or(base.max_deliveries),
            backoff_initial: duration(self.backoff).or(base.backoff_initial),
            backoff_max: duration(self.backoff_max).or(base.backoff_max),
            backoff_factor_percent: self.backoff_factor.unwrap_or(base.backoff_factor_percent),
            backoff_jitter_percent: self.jitter.or(base.backoff_jitter_percent),
            on_exhausted: on_exhausted.unwrap_or(base.on_exhausted),
            max_in_flight: self.max_in_flight.unwrap_or(base.max_in_flight),
            key_batch: self.key_batch.unwrap_or(base.key_batch),
            ..base
        }
    }
}

impl From<PositionArguments> for proto::LogPosition {
    fn from(given: PositionArguments) -> Self {
        use proto::log_position::Position;
        let position = given
            .to_offset
            .map(Position::Offset)
            .or(given.to_time.map(Position::Time));
        let edge = given
            .beginning
            .then_some(Position::Beginning(()))
            .or(given.end.then_some(Position::End(())));
        Self {
            position: position.or(edge),
        }
    }
}

impl From<KeyArguments> for proto::GroupKey {
    fn from(given: KeyArguments) -> Self {
        Self {
            hunt: given.hunt,
            player: given.player.unwrap_or_default(),
        }
    }
}

impl SelectionArguments {
    pub(super) fn request(
        self,
        action: fn(proto::ParkedSelection) -> Action,
    ) -> proto::ControlGroupRequest {
        let selection = proto::ParkedSelection {
            offsets: self.offset,
            hunt: self.hunt.unwrap_or_default(),
            reason_contains: self.reason_contains.unwrap_or_default(),
            limit: self.limit.unwrap_or_default(),
        };
        proto::ControlGroupRequest {
            group: self.group,
            partitions: Vec::from_iter(self.partition),
            action: Some(action(selection)),
            request_id: self.request_id.unwrap_or_else(rand::random),
            ..Default::default()
        }
    }
}
