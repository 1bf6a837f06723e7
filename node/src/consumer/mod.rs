//! Consumer groups: the delivery of events to workers.
//!
//! The leader of a partition is the coordinator of its groups. The replicated state records which
//! events are settled and which worker owns each key shard. Only the coordinator knows which
//! deliveries are in flight; after a failover the workers report them to the new one.
//!
//! ```text
//! log ──source──▶ Dispatcher ──deliveries──▶ worker
//!  ▲                │     ▲                    │
//!  └───── Settle ───┘     └──── settlements ───┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | `dispatch` | the decisions of a coordinator, without IO |
//! | `coordinator` | the tasks around one dispatcher |
//! | `coordinators` | starting and ending coordinators as leaders and groups change |
//! | `source` | reading events, here or on a node that still has them |
//! | `lag` | counting what is not settled |

mod coordinator;
mod coordinators;
mod dispatch;
mod lag;
mod source;

pub(crate) use coordinator::Coordinator;
pub(crate) use coordinators::{Coordinators, watch_groups};
pub(crate) use dispatch::StreamHandle;
pub(crate) use lag::{earliest_for_parked, measure_stats};
pub(crate) use source::{earliest_anywhere, may_have_events, offset_at_time, unreachable_offsets};
