//! The feature levels that nodes support, and the active one.

use std::collections::BTreeMap;

use crate::nodes::{NodeReport, statuses};
use huntlog_client::proto;
use huntlog_machine::FIRST_LEVEL;

/// The feature levels of the nodes that respond.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Levels {
    /// The highest level that is active on any node. Nodes that are behind in the log report a
    /// lower one.
    pub(super) active: u32,
    highest: u32,
    /// The nodes that do not support the highest level or do not respond, each with the reason.
    obstacles: Vec<String>,
}

/// Returns the lowest and the highest feature level that the node supports.
pub(crate) fn range(node: &proto::GetStatusResponse) -> (u32, u32) {
    (node.feature_level_min, node.feature_level_max)
}

/// Formats a range of levels for people.
pub(crate) fn in_words((min, max): (u32, u32)) -> String {
    match min == max {
        true => min.to_string(),
        false => format!("{min}-{max}"),
    }
}

impl Levels {
    /// Collects the levels from the nodes' reports. The active level is taken from partition 0,
    /// because the other partitions follow its level.
    pub(crate) fn of(reports: &[NodeReport]) -> Self {
        let active = reports.iter().filter_map(|report| report.partition(0));
        let highest = statuses(reports).map(|node| range(node).1).max();
        let highest = highest.unwrap_or(FIRST_LEVEL);
        let below = statuses(reports)
            .filter(|node| range(node).1 < highest)
            .map(|node| {
                let levels = in_words(range(node));
                format!("node {} ({}) supports {levels}", node.node_id, node.version)
            });
        Self {
            active: active
                .map(|it| it.feature_level)
                .max()
                .unwrap_or(FIRST_LEVEL),
            highest,
            obstacles: below.chain(unreachable_members(0, reports)).collect(),
        }
    }

    /// Returns the level that `finalize` would activate, or `None` if it cannot raise the level
    /// now.
    pub(super) fn finalize_to(&self) -> Option<u32> {
        let possible = self.highest > self.active && self.obstacles.is_empty();
        possible.then_some(self.highest)
    }

    /// Describes the active level, and whether finalize is possible.
    pub(crate) fn line(&self) -> String {
        let Self {
            active, highest, ..
        } = self;
        let then = match self.finalize_to() {
            Some(level) => {
                format!("all nodes support level {level}: `huntctl cluster finalize` activates it")
            }
            None if highest == active => "no node supports a higher one".to_owned(),
            None => format!(
                "finalize to level {highest} is not possible yet: {}",
                self.obstacles.join("; ")
            ),
        };
        format!("feature level {active} is active; {then}")
    }
}

/// Lists the members that do not respond, each with the reason. A known address can belong to a
/// node that was removed long ago, so membership is taken from the node with the highest
/// applied index. If no node responds, every address is listed.
pub(super) fn unreachable_members(partition: u32, reports: &[NodeReport]) -> Vec<String> {
    let unreachable: BTreeMap<&str, String> = reports
        .iter()
        .filter_map(|report| {
            let error = report.status.as_ref().err()?;
            Some((report.address.as_str(), error.to_string()))
        })
        .collect();
    let states = reports
        .iter()
        .filter_map(|report| report.partition(partition));
    let Some(latest) = states.max_by_key(|state| state.applied_log_index) else {
        let all = unreachable.into_iter();
        return all.map(|(at, why)| format!("{at}: {why}")).collect();
    };
    let responds = |id: u64| statuses(reports).any(|node| node.node_id == id);
    let members = latest.members.iter();
    members
        .filter(|member| !responds(member.node_id))
        .map(|member| {
            let (id, at) = (member.node_id, member.client_address.as_str());
            let why = unreachable
                .get(at)
                .map_or("it does not respond", String::as_str);
            format!("node {id} at {at}: {why}")
        })
        .collect()
}
