//! Requests by curl, so that the client shares no code with the node.

use std::process::Stdio;

use huntlog_jepsen::{Cluster, Secrets};
use serde_json::Value;
use tokio::process::Command;

use crate::support::spec_of;

/// A server, and the flags of each request to it.
#[derive(Clone)]
pub(crate) struct Curl {
    origin: String,
    flags: Vec<String>,
}

impl Curl {
    pub(super) fn at(origin: String) -> Self {
        Self {
            origin,
            flags: Vec::new(),
        }
    }

    /// Addresses the node `id` over HTTP/1.1, with TLS if the cluster has it, and without an identity.
    pub(crate) fn of(cluster: &Cluster, id: u64) -> Self {
        let address = spec_of(cluster, id).client_address();
        match cluster.secrets() {
            None => Self::at(format!("http://{address}")),
            Some(secrets) => Self::at(format!("https://{address}"))
                .with(&["--http1.1"])
                .with_file("--cacert", secrets, "ca.pem"),
        }
    }

    pub(crate) fn with(&self, flags: &[&str]) -> Self {
        let mut curl = self.clone();
        curl.flags.extend(flags.iter().map(|it| (*it).to_owned()));
        curl
    }

    fn with_file(&self, flag: &str, secrets: &Secrets, name: &str) -> Self {
        self.with(&[flag, secrets.file(name).to_str().expect("UTF-8")])
    }

    pub(crate) fn with_certificate(&self, secrets: &Secrets, name: &str) -> Self {
        self.with_file("--cert", secrets, &format!("{name}.pem"))
            .with_file("--key", secrets, &format!("{name}.key"))
    }

    pub(crate) fn with_header(&self, header: &str) -> Self {
        self.with(&["--header", header])
    }

    pub(crate) fn command(&self, path: &str) -> Command {
        let mut command = Command::new("curl");
        // `--disable` ignores the user's settings, and works only as the first argument.
        command
            .args(["--disable", "--silent", "--globoff", "--noproxy", "*"])
            .args(&self.flags)
            .arg(format!("{}{path}", self.origin))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Sends a GET, unless the flags have a method or a body.
    pub(crate) async fn get(&self, path: &str) -> Response {
        let mut command = self.command(path);
        command.args(["--include", "--max-time", "60"]);
        let output = command.output().await.expect("curl starts");
        let printed = String::from_utf8_lossy(&output.stdout);
        let printed = printed.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n");
        let (head, body) = printed.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
        Response {
            status: status.unwrap_or(0),
            head: head.to_lowercase(),
            body: serde_json::from_str(body).unwrap_or_default(),
        }
    }

    pub(crate) async fn post(&self, key: &str, events: &Value) -> Response {
        self.with_header("Content-Type: application/json")
            .with_header(&format!("Idempotency-Key: {key}"))
            .with(&["--data-binary", &events.to_string()])
            .get("/v1/events")
            .await
    }
}

#[derive(Debug)]
pub(crate) struct Response {
    /// The status, or 0 if no response came.
    pub(crate) status: u16,
    /// The status line and the headers, in lower case.
    pub(crate) head: String,
    /// The body, or null if it is not JSON.
    pub(crate) body: Value,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        assert_eq!(self.header("content-type"), Some("application/json"));
        self.body
    }

    /// Expects a problem whose headers agree with its body, and returns the body.
    #[track_caller]
    pub(crate) fn problem(self, status: u16, reason: &str) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        assert_eq!(self.body["status"], status, "{self:?}");
        assert_eq!(self.body["reason"], reason, "{self:?}");
        let content_type = self.header("content-type");
        assert_eq!(content_type, Some("application/problem+json"));
        let delay_ms = self.body["retry_after_ms"].as_u64();
        let seconds = delay_ms.map(|it| it.div_ceil(1_000).to_string());
        assert_eq!(self.header("retry-after"), seconds.as_deref(), "{self:?}");
        self.body
    }
}
