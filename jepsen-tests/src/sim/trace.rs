//! The trace of a run. It holds every log line of every node and client, the clients' requests
//! and their answers, and the faults. Lines are in execution order and carry the simulated
//! time. Two runs of one seed have the same trace.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

use super::random::mix;

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The running host; 0 is the world itself.
    static HOST: Cell<u64> = const { Cell::new(0) };
}

/// Sets the time and the host of the lines traced next.
pub(super) fn set_place(now: Duration, host: u64) {
    NOW.set(now);
    HOST.set(host);
}

/// The trace of this process; clones are handles to the same one.
#[derive(Clone)]
pub(super) struct Trace(Arc<Mutex<State>>);

struct State {
    hash: u64,
    lines: u64,
    shown: bool,
    /// Lines logged at ERROR since the last [`Trace::take_errors`], with their hosts.
    errors: Vec<(u64, String)>,
    /// Lines that begin with [`PORT_IS_CLOSED`], since the last [`Trace::take_early_elections`].
    early_elections: Vec<String>,
    panics: Vec<Panic>,
    /// The number of lines at INFO and above, by message and host.
    kinds: BTreeMap<(String, u64), u64>,
}

/// A panic, and the host it happened on.
#[derive(Debug, Clone)]
pub(super) struct Panic {
    pub(super) host: u64,
    pub(super) text: String,
}

/// The beginning of the message that a node logs when it truncates its log.
pub(super) const LOG_IS_CUT: &str = "cutting off entries of a leader";
/// A full follower has caught up by a snapshot, and so lacks the earlier events.
pub(super) const OFFER_IS_TAKEN: &str = "a peer has taken the offered snapshot";
/// The beginning of the message that a node logs when it does not wait for its leader's lease.
pub(super) const PORT_IS_CLOSED: &str = "a quorum finds the leader's port closed";

impl Trace {
    /// Takes over this process's logging; prints each line if `shown`.
    pub(super) fn begin(shown: bool) -> Self {
        let trace = Self(Arc::new(Mutex::new(State {
            hash: 0xcbf2_9ce4_8422_2325,
            lines: 0,
            shown,
            errors: Vec::new(),
            early_elections: Vec::new(),
            panics: Vec::new(),
            kinds: BTreeMap::new(),
        })));
        let targets = Targets::new()
            .with_target("huntlog_node", Level::DEBUG)
            .with_target("huntlog_raft", Level::DEBUG)
            .with_target("huntlog_client", Level::DEBUG)
            .with_target("huntlog_storage", Level::DEBUG)
            .with_target("huntlog_machine", Level::DEBUG)
            .with_target("huntlog_jepsen", Level::DEBUG)
            .with_targets(further_targets())
            .with_default(LevelFilter::OFF);
        let subscriber =
            tracing_subscriber::registry().with(Lines(trace.clone()).with_filter(targets));
        // This fails only if the process has run a simulation before, which never happens.
        let _ = tracing::subscriber::set_global_default(subscriber);
        let panicking = trace.clone();
        std::panic::set_hook(Box::new(move |panic| {
            let text = format!("{panic}");
            panicking.line(&format!("PANIC {text}"));
            let host = HOST.get();
            panicking.state().panics.push(Panic { host, text });
        }));
        trace
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn line(&self, text: &str) {
        let mut state = self.state();
        let now = NOW.get();
        let line = format!("{:>11.6} {:>3} {text}\n", now.as_secs_f64(), HOST.get());
        // FNV-1a over words is enough to tell two traces apart.
        for chunk in line.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            state.hash =
                (state.hash ^ u64::from_le_bytes(word)).wrapping_mul(0x0000_0100_0000_01b3);
            state.hash = mix(state.hash);
        }
        state.lines += 1;
        if state.shown {
            // The reader may have closed the pipe early.
            let _ = std::io::stdout().write_all(line.as_bytes());
        }
    }

    /// Returns a hash of all lines, and their number.
    pub(super) fn digest(&self) -> (u64, u64) {
        let state = self.state();
        (state.hash, state.lines)
    }

    /// Returns the lines logged at ERROR since the last call, with their hosts.
    pub(super) fn take_errors(&self) -> Vec<(u64, String)> {
        std::mem::take(&mut self.state().errors)
    }

    pub(super) fn take_early_elections(&self) -> Vec<String> {
        std::mem::take(&mut self.state().early_elections)
    }

    /// Counts the lines at INFO and above whose message begins with `message`.
    pub(super) fn seen(&self, message: &str) -> u64 {
        let state = self.state();
        let kinds = state.kinds.range((message.to_owned(), 0)..);
        kinds
            .take_while(|((kind, _), _)| kind.starts_with(message))
            .map(|(_, count)| count)
            .sum()
    }

    pub(super) fn panics(&self) -> Vec<Panic> {
        self.state().panics.clone()
    }
}

/// Returns the log targets that `JEPSEN_TRACE` adds, such as `openraft::engine=debug,h2=debug`.
fn further_targets() -> Targets {
    let named = std::env::var("JEPSEN_TRACE").ok();
    named.and_then(|text| text.parse().ok()).unwrap_or_default()
}

struct Lines(Trace);

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut text = format!("{:5} {}", metadata.level(), metadata.target());
        let mut words = Words {
            text: &mut text,
            message: String::new(),
        };
        event.record(&mut words);
        if *metadata.level() <= Level::INFO {
            let message = std::mem::take(&mut words.message);
            if message.starts_with(PORT_IS_CLOSED) {
                self.0.state().early_elections.push(text.clone());
            }
            *self
                .0
                .state()
                .kinds
                .entry((message, HOST.get()))
                .or_default() += 1;
        }
        if *metadata.level() == Level::ERROR {
            self.0.state().errors.push((HOST.get(), text.clone()));
        }
        self.0.line(&text);
    }
}

struct Words<'a> {
    text: &'a mut String,
    message: String,
}

impl Visit for Words<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => {
                self.message = format!("{value:?}");
                write!(self.text, " {}", self.message)
            }
            name => write!(self.text, " {name}={value:?}"),
        };
    }
}
