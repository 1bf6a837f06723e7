//! The settings of a client and its sessions.

use std::time::Duration;

use crate::credentials::{Tls, Token, is_loopback};
use crate::dialer::Dialer;
use crate::error::ConfigError;
use crate::limits;

/// Settings of a [`Client`](crate::Client).
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// The partition of the calls that name no hunt.
    pub partition: u32,
    /// The number of connections that carry the appends to each leader, at least 1. Sessions
    /// are spread over them by name; thousands share one.
    pub connections: usize,
    /// The time limit of a call or a batch, all attempts included; at most 30 minutes.
    pub timeout: Duration,
    /// The time limit for connecting to one node. A TLS handshake may take an additional
    /// `answer_timeout`. A DNS look-up that takes longer continues, and serves a later attempt.
    pub connect_timeout: Duration,
    /// The time that a node may stay silent before the client tries another. A node that is sending
    /// data is not silent. Open reads and subscriptions wait at least three seconds. Requests fail
    /// over sooner, after [`limits::STREAM_DOUBT`], if another node reports that it leads.
    ///
    /// On a slow network, a live node gets longer. With 16 KiB or more in flight, appends wait as
    /// long as it responds to pings. Other calls double this time after an attempt that has lasted
    /// longer than [`limits::CONNECTION_SILENCE`].
    pub answer_timeout: Duration,
    /// The maximum total size of unacknowledged events, in bytes. At this limit, appending waits.
    /// Must fit at least two full batches (8 MiB). With several partitions, no single partition can
    /// use more than half.
    pub max_buffered_bytes: usize,
    /// Whether to learn the cluster's other nodes and go to the leader. If false, only the
    /// given endpoints are ever used, which is the way to ask one particular node.
    pub follow_leader: bool,
    /// The seed of jitter and nonces, which makes a simulation reproducible. If unset, it
    /// comes from the operating system. Two clients of one cluster must not share a seed.
    pub seed: Option<u64>,
    /// The dialer that makes the connections; if unset, they are TCP.
    pub dialer: Option<Dialer>,
    /// The files for TLS; if unset, connections are plain.
    pub tls: Option<Tls>,
    /// The token that proves the client's identity, in place of a certificate.
    pub token: Option<Token>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            partition: 0,
            connections: 1,
            timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(1),
            answer_timeout: Duration::from_secs(5),
            max_buffered_bytes: 32 << 20,
            follow_leader: true,
            seed: None,
            dialer: None,
            tls: None,
            token: None,
        }
    }
}

impl ClientOptions {
    /// Refuses an address to which the token would travel in the clear.
    pub(crate) fn check_address(&self, address: &str) -> Result<(), ConfigError> {
        match self.token.is_some() && self.tls.is_none() && !is_loopback(address) {
            true => Err(ConfigError::TokenInTheClear {
                endpoint: address.to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// Refuses options that cannot work.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let invalid = |option, actual, needed| ConfigError::InvalidOption {
            option,
            actual,
            needed,
        };
        if self.connections == 0 {
            return Err(invalid("connections", 0, "at least 1 is needed"));
        }
        for (name, value) in [
            ("timeout (in ms)", self.timeout),
            ("connect_timeout (in ms)", self.connect_timeout),
            ("answer_timeout (in ms)", self.answer_timeout),
        ] {
            if value.is_zero() || value > limits::TIMEOUT {
                let needed = "it must be above 0 and at most 30 minutes";
                return Err(invalid(name, value.as_millis(), needed));
            }
        }
        if self.max_buffered_bytes < limits::BATCH_BYTES * 2
            || self.max_buffered_bytes > u32::MAX as usize
        {
            let needed = "it must be between 8 MiB and 4 GiB";
            let actual = self.max_buffered_bytes as u128;
            return Err(invalid("max_buffered_bytes", actual, needed));
        }
        Ok(())
    }
}

/// Settings of one session's [`Producer`](crate::Producer).
#[derive(Debug, Clone)]
pub struct SessionOptions {
    /// The time that a single event waits for more events to fill its batch. It waits only
    /// while an earlier batch of the session is in progress; an idle session sends at once.
    pub linger: Duration,
    /// The maximum number of single events in a batch.
    pub max_batch_events: usize,
    /// The maximum size of a batch of single events, in bytes.
    pub max_batch_bytes: usize,
    /// The time limit of a batch, all attempts included; at most 30 minutes. If unset, the
    /// client's limit applies.
    pub timeout: Option<Duration>,
    /// Whether a routing producer opens its session in all partitions at once. It then needs a
    /// leader in each partition to start. Set this if an earlier process may still be using the
    /// session. Otherwise that process could open the session in another partition later, and so
    /// fence its own successor.
    pub open_all_partitions: bool,
    /// A hash of all that the session is going to send, such as a file; 0 for none. Such a session
    /// never expires. Opening it for other content is refused as PAYLOAD_MISMATCH.
    pub fingerprint: u64,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            linger: Duration::from_millis(1),
            max_batch_events: 512,
            max_batch_bytes: 256 << 10,
            timeout: None,
            open_all_partitions: false,
            fingerprint: 0,
        }
    }
}
