//! The terms on which a batch is applied: its key, its attempt, and whether it is atomic.

use std::borrow::Cow;

use huntlog_machine::{Conditions, KeyWindow, Machine, key_session};
use huntlog_proto::v1;

use super::batch::{NamedCommand, within_limit};
use super::faults::InvalidRequest;

/// The terms of one batch, as the active feature level reads them.
pub(crate) struct Terms<'a> {
    key: Option<Key<'a>>,
    /// Whether feature level 14 is active.
    has_conditions: bool,
    is_atomic: bool,
    attempt: u64,
}

struct Key<'a> {
    identity: &'a str,
    window: KeyWindow,
    /// The name under which the log stores the batch.
    session: String,
    /// The name that earlier levels give a key in quotes.
    quoted: Option<String>,
}

impl<'a> Terms<'a> {
    /// Whether feature level 14 gives `batch` other terms than the levels before it.
    pub(crate) fn depend_on_level(batch: &v1::Batch) -> bool {
        let key = &batch.idempotency_key;
        let is_guarded = !batch.expected_revisions.is_empty();
        is_atomic(batch) || is_guarded && !key.is_empty() || unquoted(key) != *key
    }

    /// Returns the terms of a `batch` that `identity` has sent.
    pub(crate) fn of(batch: &v1::Batch, identity: &'a str, has_conditions: bool) -> Self {
        let sent = batch.idempotency_key.as_str();
        let key = (!sent.is_empty()).then(|| {
            let key = if has_conditions {
                unquoted(sent)
            } else {
                sent.into()
            };
            Key {
                identity,
                window: match batch.idempotency_window() {
                    v1::IdempotencyWindow::Unspecified => KeyWindow::Day,
                    v1::IdempotencyWindow::Short => KeyWindow::Short,
                },
                session: key_session(identity, &key),
                quoted: (key != sent).then(|| key_session(identity, sent)),
            }
        });
        Self {
            key,
            has_conditions,
            is_atomic: is_atomic(batch),
            attempt: batch.attempt,
        }
    }

    /// Returns the name that stands for the session of a batch with a key.
    pub(crate) fn key_session(&self) -> Option<&str> {
        self.key.as_ref().map(|key| key.session.as_str())
    }

    /// Whether the key is used in `machine`, so that this batch will not be applied.
    pub(crate) fn is_key_used(&self, machine: &Machine) -> bool {
        let quoted = self.key.as_ref().and_then(|key| key.quoted.as_deref());
        let mut sessions = self.key_session().into_iter().chain(quoted);
        sessions.any(|session| machine.holds_key(session))
    }

    /// Adds the terms to the batch's command.
    pub(crate) fn add_to(&self, mut named: NamedCommand) -> Result<NamedCommand, InvalidRequest> {
        let mut command = named.command;
        if let Some(key) = &self.key {
            command = command.with_key(key.identity, key.window);
        }
        if self.has_conditions {
            command = command.with_conditions(Conditions {
                is_atomic: self.is_atomic,
                events_hash: named.events_hash,
                attempt: self.attempt,
                quoted_key: self.key.as_ref().and_then(|key| key.quoted.as_deref()),
            });
        }
        named.command = within_limit(command)?;
        Ok(named)
    }
}

/// A caller who guards several events has decided on them together, as on both sides of a transfer.
/// For a handler's output, its group's policy decides.
fn is_atomic(batch: &v1::Batch) -> bool {
    let is_guarded = !batch.expected_revisions.is_empty();
    let by_default = is_guarded && batch.events.len() > 1 && batch.acks.is_empty();
    batch.atomic.unwrap_or(by_default)
}

/// Returns the text of a key that is a quoted string (RFC 8941), and any other key as it is. The IETF's
/// draft on `Idempotency-Key` has the quotes, and most callers leave them out.
pub(super) fn unquoted(key: &str) -> Cow<'_, str> {
    let content = || {
        let mut quoted = key.strip_prefix('"')?.strip_suffix('"')?.chars();
        let mut text = String::new();
        while let Some(next) = quoted.next() {
            text.push(match next {
                '"' => return None,
                '\\' => quoted.next().filter(|it| matches!(it, '"' | '\\'))?,
                other => other,
            });
        }
        (!text.is_empty()).then_some(text)
    };
    content().map_or(key.into(), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_quoted_string_loses_its_quotes() {
        assert_eq!(unquoted(r#""abc""#), "abc");
        assert_eq!(unquoted(r#""a\"b\\c""#), r#"a"b\c"#);
        for literal in [
            "abc",
            "\"",
            "\"\"",
            "\"abc",
            r#""a","b""#,
            r#""a\nb""#,
            r#""a\""#,
        ] {
            assert_eq!(unquoted(literal), literal);
        }
    }

    #[test]
    fn several_guarded_events_of_a_caller_are_atomic_unless_it_opts_out() {
        let batch = |events, guards, acks, atomic| v1::Batch {
            events: vec![v1::Event::default(); events],
            expected_revisions: vec![v1::ExpectedRevision::default(); guards],
            acks: vec![v1::Receipt::default(); acks],
            atomic,
            ..v1::Batch::default()
        };
        assert!(is_atomic(&batch(2, 1, 0, None)));
        assert!(is_atomic(&batch(1, 0, 0, Some(true))));
        assert!(!is_atomic(&batch(2, 1, 0, Some(false))));
        assert!(!is_atomic(&batch(1, 1, 0, None)));
        assert!(!is_atomic(&batch(2, 0, 0, None)));
        assert!(!is_atomic(&batch(2, 1, 1, None)));
    }
}
