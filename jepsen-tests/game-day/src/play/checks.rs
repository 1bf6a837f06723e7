//! Compares what readers got with the ledger of what the writers sent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use anyhow::{Context as _, Result, bail, ensure};

use crate::hunt::player_id;

/// A guess in the ledger.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub player: usize,
    /// The points that it earns by the hunt's definition, if its answer is right.
    pub points: Option<u32>,
    /// `None` if it was not acknowledged. It may then be in the log or not.
    pub offset: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Score {
    pub points: u64,
    pub solved: u32,
    pub rank: u64,
}

impl Score {
    fn of<'a>(entries: impl Iterator<Item = &'a Entry>) -> Self {
        let mut score = Self::default();
        for points in entries.filter_map(|entry| entry.points) {
            score.points += u64::from(points);
            score.solved += 1;
        }
        score
    }
}

/// The guesses of each player.
pub(super) struct Ledger(Vec<Vec<Entry>>);

impl Ledger {
    pub(super) fn new(players: usize, entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut ledger = vec![Vec::new(); players];
        for entry in entries {
            ledger[entry.player].push(entry);
        }
        Self(ledger)
    }

    /// Only the `registered` players need a row. The others have not guessed.
    pub(super) fn check_scores(
        &self,
        scores: &HashMap<String, Score>,
        registered: usize,
    ) -> Result<()> {
        ensure!(scores.len() <= self.0.len(), "the scoreboard has strangers");
        check_each_player(registered, |player| {
            let score = scores.get(&player_id(player)).context("no row")?;
            let least = Score::of(self.0[player].iter().filter(|entry| entry.offset.is_some()));
            let most = Score::of(self.0[player].iter());
            ensure!(
                (least.points..=most.points).contains(&score.points)
                    && (least.solved..=most.solved).contains(&score.solved),
                "{score:?} is not between {least:?} and {most:?}"
            );
            Ok(())
        })?;

        // A tie goes to the earlier last solve. Without an acknowledgement, that is unknown.
        let keys = (0..registered).filter_map(|player| {
            let solves = self.0[player].iter().filter(|entry| entry.points.is_some());
            let offsets: Vec<u64> = solves.map(|entry| entry.offset).collect::<Option<_>>()?;
            let score = scores[&player_id(player)];
            Some((
                score.rank,
                (Reverse(score.points), offsets.into_iter().max()),
            ))
        });
        ensure!(
            BTreeMap::from_iter(keys).values().is_sorted(),
            "the ranks are wrong"
        );
        Ok(())
    }

    /// `streams` has each player's offsets in the order of their arrival.
    pub(super) fn check_streams(&self, streams: &[Vec<u64>]) -> Result<()> {
        check_each_player(self.0.len(), |player| {
            if let Some(pair) = streams[player].windows(2).find(|pair| pair[0] >= pair[1]) {
                bail!("offset {} came after {}", pair[1], pair[0]);
            }
            check_offsets(self.0[player].iter(), &streams[player])
        })
    }

    /// Checks that a public stream has each solve from `start` on once and in order, and nothing else.
    pub(super) fn check_spectators(
        &self,
        start: u64,
        mut streams: impl Iterator<Item = Vec<u64>>,
    ) -> Result<()> {
        let is_public = |entry: &&Entry| {
            entry.points.is_some() && entry.offset.is_none_or(|offset| offset >= start)
        };
        let solves: Vec<_> = self.0.iter().flatten().filter(is_public).collect();
        streams.try_for_each(|offsets| {
            ensure!(
                offsets.is_sorted_by(|earlier, later| earlier < later),
                "the order is wrong"
            );
            check_offsets(solves.iter().copied(), &offsets)
        })
    }

    /// A group delivers at least once, so repetitions are allowed.
    pub(super) fn check_group(&self, handled: &[u64]) -> Result<()> {
        let entries = self.0.iter().flatten();
        check_offsets(entries.filter(|entry| entry.points.is_some()), handled)
    }
}

/// Checks that the players who were `registered` before an export are in it, and nobody twice.
pub(super) fn check_export(csv: &str, registered: usize) -> Result<()> {
    // Only a player's first row has its name. No field of this hunt needs quotes.
    let mut named = HashSet::new();
    for row in csv.lines().skip(1) {
        let mut fields = row.split(',');
        let (Some(player), Some(name)) = (fields.nth(1), fields.nth(3)) else {
            bail!("a row is incomplete: {row}");
        };
        ensure!(
            name.is_empty() || named.insert(player),
            "{player} is there twice"
        );
    }
    check_each_player(registered, |player| {
        ensure!(named.contains(&*player_id(player)), "missing");
        Ok(())
    })
}

fn check_offsets<'a>(entries: impl Iterator<Item = &'a Entry>, received: &[u64]) -> Result<()> {
    let mut unexplained: HashSet<_> = received.iter().collect();
    let mut unacknowledged = 0;
    for entry in entries {
        match &entry.offset {
            Some(offset) => ensure!(unexplained.remove(offset), "offset {offset} is missing"),
            None => unacknowledged += 1,
        }
    }
    let count = unexplained.len();
    ensure!(
        count <= unacknowledged,
        "{count} events are not in the ledger"
    );
    Ok(())
}

fn check_each_player(players: usize, check: impl Fn(usize) -> Result<()>) -> Result<()> {
    let mut faults =
        (0..players).filter_map(|player| Some((player_id(player), check(player).err()?)));
    match faults.next() {
        Some((id, fault)) => bail!("{} players, such as {id}: {fault}", 1 + faults.count()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A wrong guess at offset 3 and a solve at offset 5, followed by `more`.
    fn ledger(more: &[(Option<u32>, Option<u64>)]) -> Ledger {
        let guesses = [(None, Some(3)), (Some(10), Some(5))].iter().chain(more);
        Ledger::new(
            1,
            guesses.map(|&(points, offset)| Entry {
                player: 0,
                points,
                offset,
            }),
        )
    }

    fn scores(points: u64, solved: u32) -> HashMap<String, Score> {
        HashMap::from([(
            player_id(0),
            Score {
                points,
                solved,
                rank: 1,
            },
        )])
    }

    #[test]
    fn wrong_or_missing_scores_fail() {
        ledger(&[]).check_scores(&scores(10, 1), 1).unwrap();
        for wrong in [scores(9, 1), scores(11, 1), scores(10, 2), HashMap::new()] {
            assert!(ledger(&[]).check_scores(&wrong, 1).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn lost_repeated_reordered_or_foreign_events_fail() {
        ledger(&[]).check_streams(&[vec![3, 5]]).unwrap();
        for wrong in [vec![3], vec![3, 3, 5], vec![5, 3], vec![3, 4, 5]] {
            assert!(ledger(&[]).check_streams(&[wrong]).is_err());
        }
    }

    #[test]
    fn a_spectator_gets_each_solve_once_and_no_wrong_guess() {
        let check = |offsets| ledger(&[]).check_spectators(0, [offsets].into_iter());
        check(vec![5]).unwrap();
        for wrong in [vec![], vec![5, 5], vec![3, 5]] {
            assert!(check(wrong).is_err());
        }
    }

    #[test]
    fn a_group_may_repeat_a_solve_but_not_skip_it() {
        ledger(&[]).check_group(&[5, 5]).unwrap();
        assert!(ledger(&[]).check_group(&[]).is_err());
        assert!(ledger(&[]).check_group(&[3, 5]).is_err());
    }

    #[test]
    fn an_unacknowledged_guess_counts_at_most_once() {
        let ledger = ledger(&[(Some(11), None)]);
        ledger.check_scores(&scores(10, 1), 1).unwrap();
        ledger.check_scores(&scores(21, 2), 1).unwrap();
        assert!(ledger.check_scores(&scores(32, 3), 1).is_err());
        ledger.check_streams(&[vec![3, 5, 7]]).unwrap();
        assert!(ledger.check_streams(&[vec![3, 5, 7, 8]]).is_err());
    }

    #[test]
    fn an_export_that_omits_or_repeats_a_player_fails() {
        let csv = "header\nt,p0,,,,Player 0,\nt,p1,c0,a,N,Player 1,\nt,p1,c0,b,Y,,10\n";
        check_export(csv, 2).unwrap();
        assert!(check_export(csv, 3).is_err());
        assert!(check_export(&format!("{csv}t,p0,,,,Player 0,\n"), 2).is_err());
    }
}
