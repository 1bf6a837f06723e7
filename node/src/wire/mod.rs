//! The conversion between the public contract (the protobuf messages) and the state machine's
//! types.
//!
//! Requests are checked completely, and every fault is named with the path of its field.
//! Responses are converted by exhaustive matches, so that a new kind of event, effect or reason
//! does not compile until it is added to the contract.

mod answer_hashing;
mod batch;
mod committed;
pub(crate) mod cursor;
#[cfg(test)]
mod expansive_tests;
mod filter;
#[cfg(test)]
mod fuzz;
mod group;
mod ids;
mod member;
mod outcome;
mod page;
mod past;
mod placement;
mod rights;
mod session;
#[cfg(test)]
mod sizes;
mod terms;
#[cfg(test)]
mod testing;
mod views;
mod work;

use huntlog_validation::{definition, event, faults, ruling, time};

pub(crate) use answer_hashing::{definition_in, has_plain_answers};
pub(crate) use batch::NamedCommand;
pub use batch::batch_command;
pub(crate) use batch::bytes_to_normalise;
pub(crate) use committed::encode_committed;
pub use definition::definition_to_proto;
pub use faults::{FieldFault, InvalidRequest};
pub(crate) use filter::{
    Bounds, ReadLevel, consistency_from_proto, filter_from_proto, filter_of_partition,
    filter_to_proto, prefix_of, written_hunts,
};
pub(crate) use group::{
    GroupOrder, GroupRequest, Position, RequestedPolicy, control_order, create_order, delete_order,
    gap_to_proto, group_name, key_status_to_proto, parked_to_proto, policy_to_proto, update_order,
    workers_to_proto,
};
pub(crate) use ids::{find_hunt, find_player, is_settled, settle_filter, settled_batch_command};
pub(crate) use member::{members_from_proto, node_from_proto};
pub use outcome::append_response;
pub(crate) use page::foreign_token;
pub(crate) use page::{encode_token, fill_page, merge_by_id, page, page_size_within};
pub(crate) use past::{
    At, Frames, HistoryRequest, amendment_from_proto, as_of_point, at_from_proto,
    changed_definition, correction_to_proto, history_from_proto, listed_outcomes, what_if_to_proto,
};
pub(crate) use placement::{
    DEFAULT_POOL, check_new_pool, placement_from_proto, pool_to_proto, pools_to_proto,
};
pub(crate) use rights::{Visibility, check_scopes, describe_organiser_events};
pub(crate) use session::{check_keyed, open_session_command, session_id};
pub(crate) use terms::Terms;
pub(crate) use time::duration_to_proto;
pub(crate) use time::time_to_accept;
pub use time::timestamp_of_ms;
pub(crate) use views::{
    clue_stats_to_proto, frozen_hunt_to_proto, hunt_id, hunt_to_proto, player_id, player_to_proto,
    row_to_proto, rows_to_proto, session_to_proto, summary_to_proto,
};
pub(crate) use work::{
    Attach, Outcome, Receipt, WorkerMessage, attach_from_proto, receipt_to_proto, stale_name,
    worker_message,
};
