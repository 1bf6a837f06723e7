//! Log lines on standard error: text for people on a terminal, JSON otherwise.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _};
use std::panic;
use std::sync::Arc;
use std::thread;

use prometheus_client::metrics::counter::Counter;
use serde_json::json;
use tracing::{Event, Level, Metadata, Subscriber, level_filters::LevelFilter, subscriber};
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::ParseError,
    fmt::{
        self, MakeWriter,
        writer::{OptionalWriter, Tee},
    },
    layer::{Context, SubscriberExt as _},
};

use super::{LineRing, LogQueue, Metrics, Recent, slow};
use crate::config::{LogConfig, LogFormat, LogLevel, parse_filter};

/// The reason why logging cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "RUST_LOG is \"{filter}\", which is not a valid filter ({source}); correct it, or unset it to use log.level"
    )]
    InvalidFilter { filter: String, source: ParseError },
    #[error("logging is set up already; it can be set up once in a process")]
    AlreadySet,
    #[error("cannot start the thread that writes log lines: {0}")]
    NoThread(io::Error),
}

/// Sets up the process's logging. RUST_LOG, when set, replaces `log.level`; NO_COLOR, when
/// set, removes the colours. Warnings and errors are counted in `metrics`, which also
/// keeps the newest lines. Panics are logged through the same queue. The caller has to flush
/// the returned queue before the process ends.
///
/// # Errors
/// When RUST_LOG is not a valid filter, when logging is set up already, and when the thread
/// that writes the lines cannot be started.
pub fn init_logs(config: &LogConfig, metrics: &Metrics) -> Result<LogQueue, LogError> {
    let filter = filter(std::env::var(EnvFilter::DEFAULT_ENV).ok(), &config.level)?;
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let style = Style::of(config.format, io::stderr().is_terminal(), no_color);
    let queue = LogQueue::start(io::stderr(), metrics.node.log_lines_dropped.clone())
        .map_err(LogError::NoThread)?;
    subscriber::set_global_default(log_subscriber(filter, style, metrics, queue.clone()))
        .map_err(|_| LogError::AlreadySet)?;
    tell_panics(queue.clone(), metrics);
    Ok(queue)
}

/// Logs panics through `queue`, in the format of the standard library. The library's own
/// hook writes to standard error directly, which can block for ever.
fn tell_panics(queue: LogQueue, metrics: &Metrics) {
    let (errors, recent) = (metrics.node.log_errors.clone(), metrics.recent.clone());
    panic::set_hook(Box::new(move |panic| {
        let backtrace = Backtrace::capture();
        let backtrace = match backtrace.status() {
            BacktraceStatus::Captured => format!("stack backtrace:\n{backtrace}"),
            _ => String::new(),
        };
        let thread = thread::current();
        let name = thread.name().unwrap_or("<unnamed>");
        queue.push(format!("thread '{name}' {panic}\n{backtrace}").into_bytes());
        // The node survives a handler's panic, so count it and keep a line in memory. The line
        // omits the panic's message, which may quote a request.
        errors.inc();
        let file = panic.location().map(ToString::to_string);
        let line =
            json!({"level": "ERROR", "target": module_path!(), "message": "a panic", "file": file});
        recent.lines.push_line(&line.to_string());
        // The panic may be the last thing that the process does.
        queue.flush();
    }));
}

pub(super) fn filter(rust_log: Option<String>, level: &LogLevel) -> Result<EnvFilter, LogError> {
    match rust_log {
        Some(filter) if !filter.is_empty() => {
            parse_filter(&filter).map_err(|source| LogError::InvalidFilter { filter, source })
        }
        _ => Ok(level.filter()),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Human { ansi: bool },
    Json,
}

impl Style {
    pub(super) fn of(format: LogFormat, terminal: bool, no_color: bool) -> Self {
        match format {
            LogFormat::Json => Self::Json,
            LogFormat::Auto if !terminal => Self::Json,
            LogFormat::Auto | LogFormat::Human => Self::Human {
                ansi: terminal && !no_color,
            },
        }
    }
}

pub(super) fn log_subscriber<W>(
    filter: EnvFilter,
    style: Style,
    metrics: &Metrics,
    writer: W,
) -> impl Subscriber + Send + Sync
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer().with_writer(writer);
    let lines = match style {
        Style::Human { ansi } => lines.with_ansi(ansi).boxed(),
        Style::Json => lines.json().flatten_event(true).boxed(),
    };
    let kept = fmt::layer()
        .json()
        .flatten_event(true)
        .with_current_span(false)
        .with_span_list(false)
        .with_line_number(true)
        .with_writer(RingWriter(metrics.recent.clone()));
    let troubles = TroubleCounter {
        warnings: metrics.node.log_warnings.clone(),
        errors: metrics.node.log_errors.clone(),
    };
    tracing_subscriber::registry()
        .with(lines)
        .with(kept)
        .with(troubles.with_filter(LevelFilter::WARN))
        .with(filter)
}

/// The writer that keeps lines in memory.
struct RingWriter(Arc<Recent>);

impl<'a> MakeWriter<'a> for RingWriter {
    type Writer = Tee<&'a LineRing, OptionalWriter<&'a LineRing>>;

    fn make_writer(&'a self) -> Self::Writer {
        Tee::new(&self.0.lines, OptionalWriter::none())
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> Self::Writer {
        let slow = (line.target() == slow::TARGET).then_some(&self.0.slow_requests);
        Tee::new(&self.0.lines, slow.into())
    }
}

/// A layer that counts warnings and errors, so that they can be alerted on.
struct TroubleCounter {
    warnings: Counter,
    errors: Counter,
}

impl<S: Subscriber> Layer<S> for TroubleCounter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        match *event.metadata().level() {
            Level::ERROR => self.errors.inc(),
            Level::WARN => self.warnings.inc(),
            _ => return,
        };
    }
}
