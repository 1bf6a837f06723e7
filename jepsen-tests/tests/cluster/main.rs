//! Tests on real clusters: acknowledged events stay, whichever nodes die.
//!
//! Many need root or the tools of `.ci/install`, and fail without them.

mod catch_up;
mod clocks;
mod console;
mod damage;
mod digests;
mod disk_faults;
mod documents;
mod erasure;
mod erasure_cli;
mod expansive;
mod export;
mod failover;
mod foreign_nodes;
mod forks;
mod game_day;
mod groups;
mod held_links;
mod hostile;
mod http;
mod installed;
mod keyed_cli;
mod members;
mod monitoring;
mod networks;
mod notifier;
mod openssl;
mod partitions;
mod past;
mod paused_nodes;
mod placed_fixtures;
mod placement;
mod power_loss;
mod recorded_hunt;
mod recovery;
mod released;
mod security;
mod slow_clients;
mod standard;
mod startup;
mod subscribing;
mod support;
mod surroundings;
mod two_clusters;
mod upgrade;
