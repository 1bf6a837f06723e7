//! I3: a session is forgotten only after it has been idle for long enough, by the log's time.
//!
//! The moment of forgetting is not observable. It lies after the session's last acknowledged
//! use, and before a client reopens the session and finds it forgotten. So the check requires
//! enough time between that use and the reopening.

use std::collections::{BTreeMap, BTreeSet};

/// The observed uses of sessions that can be forgotten.
#[derive(Debug, Default)]
pub(in crate::sim) struct Remembered {
    /// The log's time in milliseconds, by log index.
    times: BTreeMap<u64, u64>,
    sessions: BTreeMap<String, Session>,
}

#[derive(Debug, Default)]
struct Session {
    /// Log indexes of the session's batches.
    applied: BTreeSet<u64>,
    /// Log indexes of the session's batches and openings.
    used: BTreeSet<u64>,
    /// The log indexes at which the session was opened after the cluster had forgotten it.
    anew: BTreeSet<u64>,
}

impl Remembered {
    /// Records that the log's time was `ms` at the log index `index`.
    pub(in crate::sim) fn time(&mut self, index: u64, ms: u64) {
        self.times.insert(index, ms);
    }

    /// Records that the entry at `index` has a batch of the session.
    pub(in crate::sim) fn applied(&mut self, session: &str, index: u64) {
        let session = self.sessions.entry(session.to_owned()).or_default();
        session.applied.insert(index);
        session.used.insert(index);
    }

    /// Records that the entry at `index` opens the session; `anew` if it had been
    /// forgotten.
    pub(in crate::sim) fn opened(&mut self, session: &str, index: u64, anew: bool) {
        let session = self.sessions.entry(session.to_owned()).or_default();
        session.used.insert(index);
        if anew {
            session.anew.insert(index);
        }
    }

    /// Returns how many forgotten sessions could be judged, and a violation for each that
    /// had been idle for less than `idle_ms`.
    pub(in crate::sim) fn judge(&self, idle_ms: u64) -> (u64, Vec<String>) {
        let mut judged = 0;
        let mut violations = Vec::new();
        for (name, session) in &self.sessions {
            for anew in &session.anew {
                let Some(most) = self.idle_at_most(session, *anew) else {
                    continue;
                };
                judged += 1;
                if most < idle_ms {
                    violations.push(format!(
                        "I3: session {name} was forgotten before log index {anew}, after {most} ms of the log's time at most; it is kept for {idle_ms} ms"
                    ));
                }
            }
        }
        (judged, violations)
    }

    /// Returns an upper bound on the session's idle time before it was found forgotten at log
    /// index `anew`, in milliseconds. If the session was also forgotten earlier
    /// ([`Session::anew`]), only its uses since then count. Returns `None` if none of these
    /// uses is a batch.
    fn idle_at_most(&self, session: &Session, anew: u64) -> Option<u64> {
        let began = session.anew.range(..anew).next_back().copied();
        let life = began.unwrap_or(0)..anew;
        session.applied.range(life.clone()).next()?;
        let last_used = session.used.range(life).next_back()?;
        let (_, before) = self.times.range(..=last_used).next_back()?;
        let (_, after) = self.times.range(anew..).next()?;
        Some(after.saturating_sub(*before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen() -> Remembered {
        let mut seen = Remembered::default();
        for (index, ms) in [(10, 1_000), (20, 2_000), (30, 5_000), (42, 9_000)] {
            seen.time(index, ms);
        }
        seen.opened("a", 11, false);
        seen.applied("a", 20);
        seen
    }

    #[test]
    fn forgetting_a_recently_used_session_is_detected() {
        let mut seen = seen();
        seen.opened("a", 40, true);
        assert_eq!(seen.judge(7_000), (1, Vec::new()));
        assert_eq!(seen.judge(7_001).1.len(), 1);
        // An opening counts as a use.
        seen.opened("a", 30, false);
        assert_eq!(seen.judge(7_000).1.len(), 1);
        assert_eq!(seen.judge(4_000), (1, Vec::new()));
    }

    #[test]
    fn each_session_incarnation_is_checked_against_its_own_uses() {
        let mut seen = seen();
        seen.opened("a", 30, true);
        seen.opened("a", 40, true);
        // No batch is known between the two openings, so only the first is judged.
        assert_eq!(seen.judge(3_000), (1, Vec::new()));
        seen.applied("a", 31);
        assert_eq!(seen.judge(3_000), (2, Vec::new()));
        assert_eq!(seen.judge(4_000).1.len(), 1);
    }
}
