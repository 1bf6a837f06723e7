//! Host name look-ups through the system's resolver, with one cache for the whole process.
//!
//! With a silent name server, a look-up takes longer than a connection attempt may. So a look-up
//! outlives the attempt that began it, and the last good addresses are used if the next one is late.
//!
//! An `address` is a host, with or without a port. An IP address needs no look-up.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The time to allow for a first look-up. By default, each silent name server delays it by 5 s.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The duration from which a look-up is reported as slow.
const SLOW: Duration = Duration::from_secs(1);
/// The wait for a look-up before the last good addresses are used. A node may have moved since.
const RENEWAL_WAIT: Duration = Duration::from_millis(50);
/// The head start of a connection attempt over that to the next address (RFC 8305, section 5).
const HEAD_START: Duration = Duration::from_millis(250);
/// The pause between two look-ups of a name doubles while they fail.
const PAUSE_MIN: Duration = Duration::from_millis(125);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The age at which [`prefetch`] renews a good result.
const PREFETCH_AGE: Duration = Duration::from_secs(30);
const NAMES_MAX: usize = 1024;

static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());

/// The trouble with the look-ups of a host name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// The last look-up has failed, with this cause.
    #[error("the DNS look-up of {0} has failed: {1}")]
    Failed(String, String),
    /// A look-up is in flight.
    #[error("the DNS look-up of {0} has not finished")]
    Unfinished(String),
    /// The last look-up has succeeded, after this time.
    #[error("the DNS look-up of {0} took {1:.1?}")]
    Slow(String, Duration),
}

/// Returns the addresses of `host`, with port 0: the last good ones if the look-up fails or is late.
///
/// # Errors
/// When no look-up has ever succeeded, and none does within `timeout`.
pub async fn resolve(
    host: &str,
    timeout: Duration,
) -> Result<std::vec::IntoIter<SocketAddr>, LookupError> {
    Name::get(host).resolve(timeout).await.map(Vec::into_iter)
}

/// Connects to `host:port` once, for a caller that has no connector of its own.
///
/// # Errors
/// When the name does not resolve within [`LOOKUP_TIMEOUT`], or no address accepts the connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let port = address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    let (Some(host), Some(port)) = (host_name(address), port) else {
        return TcpStream::connect(address).await;
    };
    let found = Name::get(host).resolve(LOOKUP_TIMEOUT).await;
    let mut found = found.map_err(io::Error::other)?;
    found.iter_mut().for_each(|address| address.set_port(port));
    first_success(found.into_iter().map(TcpStream::connect)).await
}

/// Starts each attempt when an earlier one has failed or has had its head start.
async fn first_success<T: Send + 'static>(
    mut attempts: impl Iterator<Item = impl Future<Output = io::Result<T>> + Send + 'static>,
) -> io::Result<T> {
    let mut running = JoinSet::new();
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    while result.is_err() {
        if let Some(attempt) = attempts.next() {
            running.spawn(attempt);
        }
        match tokio::time::timeout(HEAD_START, running.join_next()).await {
            Ok(Some(ended)) => result = ended?,
            Ok(None) => break,
            Err(_) => {}
        }
    }
    result
}

/// Looks `address` up, for a caller that does not retry or that should avoid outdated addresses.
/// Waits for at most `timeout`, and after the first look-up for at most a second.
pub async fn refresh(address: &str, timeout: Duration) {
    if let Some(name) = host_name(address).map(Name::get) {
        name.look_up(Duration::ZERO);
        name.wait(timeout).await;
    }
}

/// Keeps `address` resolved in the background, so that a later connection need not wait.
pub fn prefetch(address: &str) {
    if let Some(name) = host_name(address).map(Name::get) {
        name.look_up(PREFETCH_AGE);
    }
}

/// Returns the trouble with the look-ups of `address`, if they fail or are slow.
#[must_use]
pub fn trouble(address: &str) -> Option<LookupError> {
    Name::get(host_name(address)?).trouble()
}

/// Adds the [`trouble`] of `address` to the message of a failed connection, which may have used
/// outdated addresses.
#[must_use]
pub fn explain(address: &str, message: &str) -> String {
    match trouble(address).map(|trouble| trouble.to_string()) {
        Some(trouble) if !message.contains(&trouble) => format!("{message} ({trouble})"),
        _ => message.to_owned(),
    }
}

fn host_name(address: &str) -> Option<&str> {
    let host = address.split(':').next()?;
    let is_ip = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    (!is_ip).then_some(host)
}

/// A handle of one host name's look-ups.
#[derive(Clone)]
struct Name {
    host: String,
    query: fn(&str) -> io::Result<Vec<SocketAddr>>,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The result of the last look-up that succeeded.
    addresses: Vec<SocketAddr>,
    /// The start of the look-up in flight.
    started: Option<Instant>,
    /// The end of the last look-up, its duration, its trouble, and the pause after it.
    ended: Option<Instant>,
    took: Duration,
    trouble: Option<LookupError>,
    pause: Duration,
}

impl Name {
    fn get(host: &str) -> Self {
        let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let oldest = names.values().min_by_key(|name| name.state.borrow().ended);
            let oldest = oldest.expect("the cache is full").host.clone();
            names.remove(&oldest);
        }
        let name = names.entry(host.to_owned()).or_insert_with(|| Self {
            host: host.to_owned(),
            query: |host| Ok((host, 0).to_socket_addrs()?.collect()),
            state: watch::Sender::default(),
        });
        name.clone()
    }

    async fn resolve(&self, timeout: Duration) -> Result<Vec<SocketAddr>, LookupError> {
        self.look_up(Duration::ZERO);
        if self.state.borrow().addresses.is_empty() {
            self.wait(timeout).await;
        } else if self.state.borrow().took <= SLOW {
            self.wait(timeout.min(RENEWAL_WAIT)).await;
        }
        let state = self.state.borrow();
        if state.addresses.is_empty() {
            return Err(state.trouble.clone().unwrap_or_else(|| self.unfinished()));
        }
        Ok(state.addresses.clone())
    }

    /// Starts a look-up, unless one is in flight or has just ended. A result without trouble is
    /// kept for at least `age`.
    fn look_up(&self, age: Duration) {
        let is_due = self.state.send_if_modified(|state| {
            let pause = match state.trouble {
                None => state.pause.max(age),
                Some(_) => state.pause,
            };
            if state.started.is_some() || state.ended.is_some_and(|end| end.elapsed() < pause) {
                return false;
            }
            state.started = Some(Instant::now());
            true
        });
        if is_due {
            // A runtime would wait for its own blocking threads when it shuts down.
            let (name, thread) = (self.clone(), std::thread::Builder::new());
            if let Err(error) = thread.spawn(move || name.finish((name.query)(&name.host))) {
                self.finish(Err(error));
            }
        }
    }

    fn finish(&self, result: io::Result<Vec<SocketAddr>>) {
        let host = self.host.clone();
        self.state.send_modify(|state| {
            let took = state.started.take().expect("it was started").elapsed();
            state.ended = Some(Instant::now());
            state.took = took;
            state.pause = (2 * state.pause).clamp(PAUSE_MIN, PAUSE_MAX);
            match result {
                Ok(addresses) => {
                    state.pause = PAUSE_MIN;
                    state.addresses = addresses;
                    state.trouble = (took > SLOW).then_some(LookupError::Slow(host, took));
                }
                Err(error) => state.trouble = Some(LookupError::Failed(host, error.to_string())),
            }
        });
    }

    /// Waits for the look-up in flight, until `timeout` after its start. Only the first one is
    /// awaited if it is slow.
    async fn wait(&self, timeout: Duration) {
        let mut states = self.state.subscribe();
        let timeout = {
            let state = states.borrow();
            let limit = match (state.ended, &state.trouble) {
                (None, _) => timeout,
                (_, Some(LookupError::Slow(..))) => return,
                _ => timeout.min(SLOW),
            };
            state.started.map_or(Duration::ZERO, |start| {
                limit.saturating_sub(start.elapsed())
            })
        };
        let ended = states.wait_for(|state| state.started.is_none());
        drop(tokio::time::timeout(timeout, ended).await);
    }

    fn trouble(&self) -> Option<LookupError> {
        let state = self.state.borrow();
        let is_late = state.started.is_some_and(|start| start.elapsed() > SLOW);
        (state.trouble.clone()).or_else(|| is_late.then(|| self.unfinished()))
    }

    fn unfinished(&self) -> LookupError {
        LookupError::Unfinished(self.host.clone())
    }
}

#[cfg(test)]
#[path = "resolver_tests.rs"]
mod tests;
