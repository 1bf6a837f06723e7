//! Tests on real clusters: acknowledged events stay, whichever nodes die.

mod answers;
mod catch_up;
mod clocks;
mod damage;
mod digests;
mod disk_faults;
mod documents;
mod expansive;
mod failover;
mod hostile;
mod members;
mod monitoring;
mod openssl;
mod paused_nodes;
mod power_loss;
mod python_client;
mod recorded_hunt;
mod security;
mod standard;
mod startup;
mod strangers;
mod subscribing;
mod support;
mod surroundings;
mod two_clusters;
mod upgrade;
