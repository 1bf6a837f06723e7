//! Tests of access to real nodes, by authorised and unauthorised callers.

mod admin_port;
mod amendments;
mod anonymous;
mod audit;
pub(crate) mod callers;
mod connections;
mod handshakes;
mod hostile;
mod matrix;
mod quota;
mod reload;
mod rolling;
mod routes;
mod scope_matrix;
mod scopes;
mod sight;
pub(crate) mod startup;

use huntlog_client::{Client, ClientOptions};
use huntlog_jepsen::{Cluster, Secrets};
use serde_json::Value;

use crate::support::start_nodes;

/// Starts `count` nodes that require TLS, and know `root` and these `identities`.
async fn secure_cluster(count: u64, identities: &str) -> (Cluster, Secrets) {
    let mut cluster = Cluster::prepare(count, "").expect("prepared");
    let secrets = cluster.secure(identities);
    start_nodes(&mut cluster).await;
    (cluster, secrets)
}

/// Returns a client of the node at `address` alone, with the certificate `name`.
fn client_at(address: &str, secrets: &Secrets, name: &str) -> Client {
    let options = ClientOptions {
        tls: Some(secrets.tls(Some(name))),
        follow_leader: false,
        ..ClientOptions::default()
    };
    Client::connect([address], options).expect("a client")
}

/// Returns the last lines of a node's audit log.
async fn audit_lines(address: &str, secrets: &Secrets) -> Vec<Value> {
    let listed = client_at(address, secrets, "root").audit_lines(1_000).await;
    let lines = listed.expect("listed").lines;
    lines
        .iter()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}
