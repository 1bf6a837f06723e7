//! The refusal to send what a node of an older release would drop.
//!
//! A node ignores the fields that it does not know. One of 0.15.0 would apply half of an atomic batch,
//! and take the prefix of a group's filter for an id. Once the cluster's feature level is this release's,
//! no such node is left, and nothing is checked.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use huntlog_proto::v1::{self, ErrorReason, event::Kind};
use tonic::Code;

use super::Cluster;
use crate::error::CallError;
use crate::status::own_refusal;

pub(super) const UPGRADE_ADVICE: &str =
    "upgrade the nodes and finalize the upgrade before the clients";

/// A release that has added fields to requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Release {
    level: u32,
    /// The first two numbers of its version.
    version: [u32; 2],
}

const V0_15: Release = Release {
    level: 13,
    version: [0, 15],
};
const V0_16: Release = Release {
    level: 14,
    version: [0, 16],
};

/// A part of a request that only nodes from some release on understand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Need {
    release: Release,
    what: &'static str,
}

/// Returns the newest of the needs whose conditions hold.
fn newest<const N: usize>(needs: [(bool, Release, &'static str); N]) -> Option<Need> {
    let held = needs.into_iter().filter(|(holds, ..)| *holds);
    held.map(|(_, release, what)| Need { release, what }).max()
}

/// A request, or a part of one, that can have fields which older nodes lack.
pub(crate) trait Needs {
    fn need(&self) -> Option<Need>;
}

impl Needs for v1::Event {
    fn need(&self) -> Option<Need> {
        let is_visible = matches!(&self.kind, Some(Kind::PlayerRegistered(it)) if it.visible);
        newest([
            (!self.metadata.is_empty(), V0_15, "an event's metadata"),
            (is_visible, V0_16, "a registration's `visible`"),
        ])
    }
}

impl Needs for v1::Batch {
    fn need(&self) -> Option<Need> {
        let is_guarded = self.events.len() > 1 && !self.expected_revisions.is_empty();
        let is_atomic = self.acks.is_empty() && self.atomic.unwrap_or(is_guarded);
        let of_events = self.events.iter().filter_map(Needs::need).max();
        newest([(is_atomic, V0_16, "that a batch is atomic")]).max(of_events)
    }
}

impl Needs for v1::Filter {
    fn need(&self) -> Option<Need> {
        let has_prefix = self.hunts.iter().any(|hunt| hunt.ends_with('*'));
        newest([
            (
                !self.custom_types.is_empty(),
                V0_15,
                "a filter's custom types",
            ),
            (has_prefix, V0_16, "a filter's prefix"),
        ])
    }
}

impl Needs for v1::ReadRequest {
    fn need(&self) -> Option<Need> {
        let has_range = self.from_time.or(self.until_time).is_some() || self.until_offset.is_some();
        let own = newest([
            (has_range || self.last > 0, V0_15, "a read's range"),
            (self.from_revision > 0, V0_16, "`from_revision`"),
            (!self.cluster_id.is_empty(), V0_16, "`cluster_id`"),
        ]);
        own.max(self.filter.as_ref().and_then(Needs::need))
    }
}

impl Needs for v1::SubscribeRequest {
    fn need(&self) -> Option<Need> {
        let own = newest([(self.from_time.is_some(), V0_15, "`from_time`")]);
        own.max(self.filter.as_ref().and_then(Needs::need))
    }
}

impl Needs for v1::GroupPolicy {
    fn need(&self) -> Option<Need> {
        self.filter.as_ref()?.need()
    }
}

impl Needs for v1::GetPlayerRequest {
    fn need(&self) -> Option<Need> {
        newest([(
            self.search_events,
            V0_16,
            "the search for a player's events",
        )])
    }
}

fn is_older(version: &str, release: Release) -> bool {
    let numbers = version
        .split('.')
        .map_while(|number| number.parse::<u32>().ok());
    numbers.take(2).lt(release.version)
}

impl Cluster {
    pub(super) fn learn_level(&self, status: &v1::GetStatusResponse) {
        let levels = status.partitions.iter().map(|it| it.feature_level);
        self.level.fetch_max(levels.max().unwrap_or(0), Relaxed);
    }

    /// Refuses `request` if a node that responds would drop a part of it. Any node can get it, since
    /// nodes forward and relay requests.
    pub(crate) async fn check_nodes_understand(
        &self,
        request: &impl Needs,
    ) -> Result<(), CallError> {
        if self.level.load(Relaxed) >= V0_16.level {
            return Ok(());
        }
        match request.need() {
            // The box keeps this rare call out of the futures of all callers.
            Some(need) => Box::pin(self.check_need(need)).await,
            None => Ok(()),
        }
    }

    async fn check_need(&self, Need { release, what }: Need) -> Result<(), CallError> {
        // The first response names the members and the level.
        self.partitions(self.options.timeout).await?;
        if self.level.load(Relaxed) >= release.level {
            return Ok(());
        }
        let limit = self.options.connect_timeout;
        let ask = async |address: Arc<str>| {
            let status = tokio::time::timeout(limit, self.status_of(&address, limit)).await;
            let status = status.ok()?.ok()?;
            self.learn_members(&address, &status).ok()?;
            is_older(&status.version, release).then_some((address, status.version))
        };
        let older = join_all(self.addresses().into_iter().map(ask)).await;
        let Some((address, version)) = older.into_iter().flatten().next() else {
            return Ok(());
        };
        let message =
            format!("{address} runs {version}, which would ignore {what}; {UPGRADE_ADVICE}");
        let refusal = own_refusal(Code::FailedPrecondition, ErrorReason::FeatureLevel, message);
        Err(CallError::Refused(refusal.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        for (version, expected) in [
            ("0.9.1", true),
            ("0.15.7", true),
            ("0.16.0", false),
            ("1.0.0", false),
        ] {
            assert_eq!(is_older(version, V0_16), expected, "{version}");
        }
    }

    #[test]
    fn only_an_atomic_batch_needs_this_release() {
        let batch = |events, atomic| v1::Batch {
            events: vec![v1::Event::default(); events],
            expected_revisions: vec![v1::ExpectedRevision::default()],
            atomic,
            ..v1::Batch::default()
        };
        assert!(batch(2, None).need().is_some());
        assert!(batch(1, Some(true)).need().is_some());
        assert_eq!(batch(1, None).need(), None);
        assert_eq!(batch(2, Some(false)).need(), None);
    }
}
