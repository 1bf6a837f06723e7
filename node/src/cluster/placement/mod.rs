//! Placement: deciding which nodes keep each partition. `liveness` supplies the facts, and
//! `membership` carries the decisions out.
//!
//! | module | content |
//! |---|---|
//! | `observe` | builds a `survey` from the table and the nodes' reports |
//! | `fit` | whether a node keeps a partition's history, and has room for it |
//! | `planner` | the decisions that change the table |
//! | `status` | the survey and the planner's outlook, for operators |
//! | `hosting` | whether this node's replicas serve, and whether they stay in memory |

mod fit;
pub(super) mod hosting;
mod observe;
pub(super) mod planner;
pub(super) mod status;
pub(super) mod survey;
