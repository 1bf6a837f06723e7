//! The hooks of the fault-injection harness. They are here because the node's crates and the client
//! all depend on this one, and they are no part of its API.
//!
//! A hook is active only if the crate that uses it has the feature `planted-bugs`.

/// Whether the harness has planted a bug. Without the feature it is `false`.
#[doc(hidden)]
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        cfg_select! {
            feature = "planted-bugs" => huntlog_planted::KnownBug::$bug.is_planted(),
            _ => false,
        }
    };
    // Lets a planted bug corrupt the arguments. Without the feature they are not evaluated.
    ($bug:ident($($argument:expr),*)) => {
        cfg_select! {
            feature = "planted-bugs" => huntlog_planted::machine::$bug($($argument),*),
            _ => if false { $(let _ = $argument;)* },
        }
    };
}

/// A constant of the caller's module `limits`, unless a simulated world has shrunk it.
#[doc(hidden)]
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "each crate has its own limits")]
macro_rules! threshold {
    ($name:ident) => {
        cfg_select! {
            feature = "planted-bugs" => huntlog_planted::thresholds::$name.or(crate::limits::$name),
            _ => crate::limits::$name,
        }
    };
}

/// Counts that the code takes the path beyond a threshold, if the condition holds. Without the
/// feature the condition is not evaluated.
#[doc(hidden)]
#[macro_export]
macro_rules! crossed {
    ($name:ident $(if $condition:expr)?) => {
        #[cfg(feature = "planted-bugs")]
        huntlog_planted::thresholds::$name.note_crossing(true $(& $condition)?);
    };
}

/// Reports an amount of work or memory. Without the feature the amount is not evaluated.
#[doc(hidden)]
#[macro_export]
macro_rules! measured {
    ($meter:ident, $amount:expr) => {
        #[cfg(feature = "planted-bugs")]
        huntlog_planted::meters::$meter.record($amount);
    };
}
