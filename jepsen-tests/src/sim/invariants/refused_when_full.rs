//! I54: a partition refuses a write for lack of room exactly if no majority of its voters has room
//! for it. The levels are those of [`huntlog_validation::room`].
//!
//! The world knows each machine's level, because it sets it. A leader knows its peers' levels only
//! from their hellos, which other faults can hold up. So the whole rule is judged while a shortage is
//! the only fault ([`crate::sim::clients::RoomCheck`]). [`Shortages`] judges the two parts of it
//! that hold under any faults.

use std::time::Duration;

use huntlog_client::Refusal;
use huntlog_client::proto::ErrorReason;
use huntlog_validation::room::Shortage;

use crate::sim::scarcity::{Resource, Scarcity};

/// The time in which a running node reads its memory limit, and measures its own level.
const MEASURED_WITHIN: Duration = Duration::from_secs(2);
/// The time after a shortage in which a client can still get a refusal for it. Faults can hold up
/// the hello that tells of its end, and then the refusal.
const REFUSED_WITHIN: Duration = Duration::from_secs(12);

/// The kinds of writes that a shortage treats differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Write {
    /// A batch that adds state, or has a new idempotency key.
    Growth,
    /// A batch in an open session that adds only to the log.
    Event,
    NewSession,
    /// The repeat of an applied batch, or the reopening of a session.
    Repeat,
    Deletion,
}

impl Write {
    /// Returns whether a node with this `scarcity` lacks room for the write.
    pub(in crate::sim) fn is_refused_at(self, scarcity: Scarcity) -> bool {
        use Resource::{Disk, Memory};
        let first_level = match (self, scarcity.resource) {
            (Self::Growth, _) | (Self::Event, Disk) => Shortage::Full,
            (Self::NewSession, _) => Shortage::Severe,
            (Self::Event, Memory) | (Self::Repeat, Disk) => Shortage::Critical,
            (Self::Repeat, Memory) => Shortage::Exhausted,
            (Self::Deletion, _) => return false,
        };
        scarcity.level >= first_level
    }
}

/// A node's shortage, with the world's times at which it began and ended.
#[derive(Debug)]
struct Span {
    node: u64,
    scarcity: Scarcity,
    from: Duration,
    until: Option<Duration>,
}

/// All shortages of a world so far.
#[derive(Debug, Default)]
pub(in crate::sim) struct Shortages {
    spans: Vec<Span>,
    /// The last time at which a node was paused, and so could not measure.
    paused_at: Duration,
}

impl Shortages {
    pub(in crate::sim) fn begin(&mut self, node: u64, scarcity: Scarcity, now: Duration) {
        self.end(node, scarcity.resource, now);
        self.spans.push(Span {
            node,
            scarcity,
            from: now,
            until: None,
        });
    }

    pub(in crate::sim) fn end(&mut self, node: u64, resource: Resource, now: Duration) {
        for span in &mut self.spans {
            if span.node == node && span.scarcity.resource == resource {
                span.until.get_or_insert(now);
            }
        }
    }

    pub(in crate::sim) fn note_pause(&mut self, now: Duration) {
        self.paused_at = now;
    }

    pub(in crate::sim) fn is_short(&self, node: u64, resource: Resource) -> bool {
        self.lasting(node)
            .any(|span| span.scarcity.resource == resource)
    }

    fn lasting(&self, node: u64) -> impl Iterator<Item = &Span> {
        let spans = self.spans.iter();
        spans.filter(move |span| span.node == node && span.until.is_none())
    }

    /// Checks a write that `began` at that time, and has just been acknowledged. One of the `nodes`
    /// has led, and a leader always knows its own level.
    pub(in crate::sim) fn judge_acknowledged(
        &self,
        write: Write,
        nodes: &[u64],
        began: Duration,
    ) -> Result<(), String> {
        let is_known = |span: &Span| span.from.max(self.paused_at) + MEASURED_WITHIN <= began;
        let lacks_room = |node: &u64| {
            self.lasting(*node)
                .any(|span| write.is_refused_at(span.scarcity) && is_known(span))
        };
        if nodes.iter().all(lacks_room) {
            return Err(format!(
                "I54: a write of the kind {write:?} from {began:?} is acknowledged, although no node has room for it"
            ));
        }
        Ok(())
    }

    /// Checks that a refusal for lack of room names a node and a resource that have been full lately.
    pub(in crate::sim) fn judge_refusal(
        &self,
        refusal: &Refusal,
        now: Duration,
    ) -> Result<(), String> {
        let resource = refusal.metadata.get("resource").map(String::as_str);
        let explains = |span: &Span| {
            refusal.number("node_id") == Some(span.node)
                && resource == Some(span.scarcity.resource.name())
                && span.scarcity.level >= Shortage::Full
                && span.until.is_none_or(|until| now <= until + REFUSED_WITHIN)
        };
        if refusal.reason == ErrorReason::NoRoom && !self.spans.iter().any(explains) {
            return Err(format!("I54: no shortage explains a refusal: {refusal}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use huntlog_client::Disposition;
    use tonic::Code;

    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn memory_at(level: Shortage) -> Scarcity {
        Scarcity {
            resource: Resource::Memory,
            level,
            is_near_next: false,
        }
    }

    fn no_room(node: &str, resource: &str) -> Refusal {
        let metadata = [("node_id", node), ("resource", resource)];
        Refusal {
            code: Code::ResourceExhausted,
            reason: ErrorReason::NoRoom.into(),
            message: "no".to_owned(),
            advice: String::new(),
            shows_disposition: false,
            disposition: Disposition::NotApplied,
            retry_after: None,
            metadata: metadata
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
            violations: Vec::new(),
        }
    }

    #[test]
    fn a_write_must_not_pass_nodes_that_all_know_they_are_full() {
        let mut shortages = Shortages::default();
        shortages.begin(1, memory_at(Shortage::Full), seconds(10));
        shortages.begin(2, memory_at(Shortage::Critical), seconds(10));
        for (write, nodes, began, is_valid) in [
            (Write::Growth, &[1, 2][..], 12, false),
            (Write::Growth, &[1, 2], 11, true),
            (Write::Growth, &[1, 2, 3], 12, true),
            (Write::Event, &[1, 2], 12, true),
        ] {
            let judged = shortages.judge_acknowledged(write, nodes, seconds(began));
            assert_eq!(judged.is_ok(), is_valid, "{write:?} {nodes:?} {began}");
        }

        shortages.note_pause(seconds(11));
        let judged = shortages.judge_acknowledged(Write::Growth, &[1, 2], seconds(12));
        assert_eq!(judged, Ok(()));
    }

    #[test]
    fn a_refusal_must_name_a_recent_shortage() {
        let mut shortages = Shortages::default();
        shortages.begin(1, memory_at(Shortage::Full), seconds(1));
        shortages.begin(2, memory_at(Shortage::Low), seconds(1));
        shortages.end(1, Resource::Memory, seconds(2));
        for (node, resource, now, is_valid) in [
            ("1", "memory", 14, true),
            ("1", "memory", 15, false),
            ("1", "disk", 2, false),
            ("2", "memory", 2, false),
        ] {
            let judged = shortages.judge_refusal(&no_room(node, resource), seconds(now));
            assert_eq!(judged.is_ok(), is_valid, "{node} {resource} {now}");
        }
    }
}
