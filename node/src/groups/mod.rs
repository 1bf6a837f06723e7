//! The delivery of events to the workers of groups.
//!
//! The leader of a partition is the *host* of its groups. The replicated state says what is
//! settled and who owns which keys; the host remembers who has which delivery in hand. That
//! memory is lost with the leadership, and the workers bring it to the next host.
//!
//! ```text
//! log ──source──▶ Dispatcher ──deliveries──▶ worker
//!  ▲                │     ▲                    │
//!  └───── Settle ───┘     └──── settlements ───┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | `dispatch` | the decisions of a host, without IO |
//! | `host` | the tasks around one dispatcher |
//! | `hosts` | starting and ending hosts as leaders and groups change |
//! | `source` | reading events, here or on a node that still has them |
//! | `lag` | counting what is not settled |

mod dispatch;
mod host;
mod hosts;
mod lag;
mod source;

pub(crate) use dispatch::Link;
pub(crate) use host::Host;
pub(crate) use hosts::{Hosts, differing_partitions, watch_groups};
pub(crate) use lag::{earliest_for_parked, measure_standing};
pub(crate) use source::{earliest_anywhere, may_have_events, offset_at_time};
