//! The progress of long operations, on standard error.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::output;

const MESSAGE_INTERVAL: Duration = Duration::from_secs(2);

/// Creates a bar over `total` units on standard error, hidden where that is not a
/// terminal. The bar appears with its first redraw, so that short operations show none.
pub(crate) fn bar(total: u64, what: &'static str) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(total);
    let style = ProgressStyle::with_template(
        "{prefix} [{bar:40}] {pos}/{len} {per_sec} {eta_precise} {msg}",
    )
    .expect("the template is well formed")
    .progress_chars("=> ");
    bar.set_style(style);
    bar.set_prefix(what);
    bar.enable_steady_tick(Duration::from_millis(500));
    bar
}

/// Prints `message`, unless the last one is recent.
pub(crate) fn show(message: &str) {
    static SHOWN: Mutex<Option<Instant>> = Mutex::new(None);
    if let Ok(mut shown) = SHOWN.lock()
        && shown.is_none_or(|shown| shown.elapsed() >= MESSAGE_INTERVAL)
    {
        *shown = Some(Instant::now());
        output::print_message(message);
    }
}

pub(crate) fn show_replay(percent: u64) {
    if (1..100).contains(&percent) {
        show(&format!("replaying the hunt: {percent} %"));
    }
}
