//! The description of a hunt's load.

use std::time::Duration;

use huntlog_client::limits;
use serde::Serialize;

use super::profile::Terms;

/// The size up to which the log writer writes an entry twice (D80).
const SMALL_ENTRY_BYTES: f64 = 32_768.0;

/// The load of a hunt, and the conditions under which a cluster has to carry it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HuntLoad {
    /// The players of all hunts.
    pub players: u32,
    /// The hunts that run at the same time.
    pub hunts: u32,
    /// How long the load lasts; `None` if it does not end.
    pub duration: Option<Duration>,
    /// How long events are kept; `None` for ever.
    pub retention: Option<Duration>,
    pub p99: Option<Duration>,
    /// The number of nodes that may be down at once.
    pub failures: u32,
    pub kinds: Vec<EventKind>,
    pub groups: Vec<Group>,
    pub machine: Machine,
    /// The number of nodes, unless it is to be recommended.
    pub nodes: Option<u32>,
    /// The number of partitions, unless it is to be recommended.
    pub partitions: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct EventKind {
    pub name: String,
    /// The average events per second, of all players.
    pub average: f64,
    /// The same at the peak.
    pub peak: f64,
    pub bytes: u32,
    /// The events in one request.
    pub batch: u16,
    /// The subscribers that receive these events.
    pub subscribers: u16,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Group {
    pub name: String,
    /// The positions of its kinds in [`HuntLoad::kinds`].
    pub kinds: Vec<usize>,
    /// The time that a handler takes for one event.
    pub handler: Duration,
    /// The handlers that one worker runs at a time.
    pub concurrency: u32,
    /// The number of workers, unless it is to be recommended.
    pub workers: Option<u32>,
    /// Whether a whole hunt's events stay in order, and not only each player's.
    pub is_by_hunt: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Machine {
    pub cores: f64,
    pub memory_bytes: f64,
    pub disk_bytes: f64,
    /// The rate at which the disk writes; `None` for that of the profile.
    pub disk_bytes_per_second: Option<f64>,
    pub network_bytes_per_second: f64,
}

/// Returns the most partitions that these hunts can load. A track's pool leaves out partition 0.
pub(super) fn partitions_max(hunts: u32) -> u32 {
    limits::PARTITIONS - u32::from(hunts < limits::PARTITIONS)
}

impl Group {
    /// Returns the events per second that the group receives, given the rate of each kind.
    pub(crate) fn rate(&self, rates: &[f64]) -> f64 {
        self.kinds.iter().map(|kind| rates[*kind]).sum()
    }
}

impl HuntLoad {
    /// Returns the rate of each kind at a `multiple` of the peak.
    pub(crate) fn peak_rates(&self, multiple: f64) -> Vec<f64> {
        Vec::from_iter(self.kinds.iter().map(|kind| kind.peak * multiple))
    }

    /// Returns the number of events that a group can have in its handlers at a time.
    pub(crate) fn keys(&self, group: &Group) -> u32 {
        if group.is_by_hunt {
            self.hunts
        } else {
            self.players
        }
    }

    /// Returns the events per second of all kinds at their peaks.
    pub(crate) fn peak(&self) -> f64 {
        self.kinds.iter().map(|kind| kind.peak).sum()
    }

    /// Returns the average events per second of all kinds.
    pub(crate) fn average(&self) -> f64 {
        self.kinds.iter().map(|kind| kind.average).sum()
    }

    /// Returns the work of one second in the whole cluster, if each kind has this rate and the
    /// leaders write this many log entries.
    pub(crate) fn work(&self, rates: &[f64], entries: f64) -> Terms {
        let mut work = Terms {
            second: 1.0,
            entry: entries,
            ..Terms::default()
        };
        let mut readers = self.groups.len() as f64;
        for (kind, rate) in self.kinds.iter().zip(rates) {
            let (requests, subscribers) =
                (rate / f64::from(kind.batch), f64::from(kind.subscribers));
            work.request += requests;
            work.event += rate;
            work.byte += rate * f64::from(kind.bytes);
            // A subscriber gets one message for each entry that has something for it.
            work.message += subscribers * requests.min(entries);
            work.subscribed += subscribers * rate;
            work.sent_byte += subscribers * rate * f64::from(kind.bytes);
            readers += subscribers;
        }
        for kind in self.groups.iter().flat_map(|group| &group.kinds) {
            work.delivery += rates[*kind];
            work.sent_byte += rates[*kind] * f64::from(self.kinds[*kind].bytes);
        }
        work.filtered = readers * work.event;
        if work.byte < entries * SMALL_ENTRY_BYTES {
            work.small_byte = work.byte;
        }
        work
    }
}
