//! Probes and metrics over HTTP.

use huntlog_jepsen::NodeSpec;
use tokio::net::TcpStream;

/// Sends a GET, and returns the whole response.
pub(crate) async fn get(address: &str, path: &str) -> String {
    try_get(address, path).await.expect("a response")
}

/// Does the same as [`get`], for a port that may not listen yet.
pub(crate) async fn try_get(address: &str, path: &str) -> Option<String> {
    let stream = TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}");
    huntlog_jepsen::http_exchange(stream, &request).await.ok()
}

/// The value of the first series of the metric `name`, which may include labels.
#[track_caller]
pub(crate) fn metric(metrics: &str, name: &str) -> f64 {
    let mut rests = metrics.lines().filter_map(|line| line.strip_prefix(name));
    let rest = rests.find(|rest| rest.starts_with([' ', '{']));
    let rest = rest.unwrap_or_else(|| panic!("no {name} in {metrics}"));
    let (_, value) = rest.rsplit_once(' ').expect("a value");
    value.parse().expect("a number")
}

/// Scrapes the node, and returns one [`metric`].
pub(crate) async fn metric_of(node: &NodeSpec, name: &str) -> f64 {
    metric(&get(&node.admin_address(), "/metrics").await, name)
}
