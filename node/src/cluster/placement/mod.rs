//! Placement: keeping each partition on some of the nodes, and rebuilding lost replicas.
//!
//! | module | content |
//! |---|---|
//! | `table` | the wanted replicas, which the membership of partition 0 carries |
//! | `reports` | the actual ones, as each leader reports them to all nodes |
//! | `survey` | both, with the state of the nodes, as one node sees them |
//! | `planner` | the decisions that change the table |
//! | `driver` | the task on the leader of partition 0 that applies them |
//! | `moves` | the steps by which a partition's leader follows the table |

pub(super) mod driver;
pub(super) mod moves;
pub(super) mod planner;
pub(super) mod reports;
pub(super) mod survey;
pub(super) mod table;
