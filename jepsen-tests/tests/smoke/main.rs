//! The tests of the whole system that need neither root nor a system tool.

mod failover;
mod histories;
mod imports;
mod manual;
mod references;
#[path = "../cluster/support/repository.rs"]
mod repository;
#[path = "../runs/verdict.rs"]
mod verdict;
