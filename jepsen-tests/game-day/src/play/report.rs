//! The report of a game day.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::process::ExitCode;

use anyhow::Result;
use tokio::time::Instant;

use super::Game;
use super::audience::Audience;
use super::operator::Operations;
use super::pages::PageView;
use super::writers::{Guess, Registration};
use crate::samples::{Sample, Summary, ms};
use crate::streams::Inbox;

const TARGET_MEAN_MS: f64 = 10.0;
const TARGET_P99_MS: f64 = 50.0;

pub(super) struct Report<'a> {
    pub game: &'a Game,
    pub registrations: &'a [Registration],
    pub guesses: &'a [Guess],
    pub positions: &'a [Sample],
    pub pages: &'a [PageView],
    pub operations: &'a Operations,
    pub audience: &'a Audience,
    pub handled: &'a Inbox,
}

impl Report<'_> {
    pub(super) fn print(&self) {
        let options = &self.game.options;
        println!(
            "{} players with {:?} streams for {} s; each second {} guesses, {} positions, {} page views",
            options.players,
            options.streams,
            options.seconds,
            options.guesses,
            options.positions,
            options.page_views
        );
        if options.timeline {
            self.print_timeline();
        }
        let failover = failover(self.operations.kill.time, self.guess_samples());
        let outside = Summary::of(
            self.guess_samples()
                .filter(|guess| is_outside(&failover, guess)),
        );
        Summary::print_header("latency from the due time");
        Summary::of(self.guess_samples()).print("guess");
        outside.print("guess outside the failover");
        self.print_other_latencies(&failover);
        self.print_periods();
        self.print_usage();

        println!();
        for job in &self.operations.jobs {
            self.print_span(job.name, &job.span);
        }
        match self.audience.recovery {
            Some(recovery) => {
                println!("after the break, all streams were live within {recovery:.0?}")
            }
            None if options.break_seconds.is_some() => {
                println!("after the break, the streams did not catch up")
            }
            None => {}
        }
        self.print_span(
            "failover, from the kill until a later guess is acknowledged",
            &failover,
        );
        let has_one_election = self.print_elections();
        let is_met = has_one_election
            && outside.failures == 0
            && outside.mean_ms <= TARGET_MEAN_MS
            && outside.p99_ms <= TARGET_P99_MS;
        println!(
            "target (one election; outside the failover, guesses with a mean of {TARGET_MEAN_MS} ms \
             and a p99 of {TARGET_P99_MS} ms): {}",
            if is_met { "met" } else { "MISSED" }
        );
    }

    fn guess_samples(&self) -> impl Iterator<Item = &Sample> {
        self.guesses.iter().map(|guess| &guess.sample)
    }

    fn print_timeline(&self) {
        let mut seconds = BTreeMap::<_, Vec<_>>::new();
        for guess in self.guess_samples() {
            seconds
                .entry((guess.due - self.game.start).as_secs())
                .or_default()
                .push(guess);
        }
        Summary::print_header("guesses due in second");
        for (second, guesses) in seconds {
            Summary::of(guesses).print(&second.to_string());
        }
    }

    fn print_other_latencies(&self, failover: &Range<Instant>) {
        let lags = self
            .guesses
            .iter()
            .map(|guess| Sample::between(guess.sample.due, guess.submitted));
        Summary::of(&Vec::from_iter(lags)).print("generator's lag in a guess");
        Summary::of(self.positions).print("batch of positions");
        Summary::of(self.registrations.iter().map(|arrival| &arrival.sample)).print("registration");

        let pages = || self.pages.iter();
        let players = pages().map(|page| &page.player);
        let scoreboards = pages().flat_map(|page| &page.scoreboard);
        let guesses = pages().flat_map(|page| &page.guesses);
        Summary::of(players.clone()).print("player");
        Summary::of(scoreboards.clone()).print("scoreboard");
        Summary::of(guesses.clone()).print("own guesses");
        let reads = players.chain(scoreboards).chain(guesses);
        Summary::of(reads.filter(|read| is_outside(failover, read)))
            .print("all three outside the failover");

        let openings = self.registrations.iter().filter_map(|arrival| {
            let opened = self.audience.players.inboxes[arrival.player]
                .lock()
                .first_message?;
            Some(Sample::between(arrival.sample.due, opened))
        });
        Summary::of(&Vec::from_iter(openings)).print("arrival to open stream");
        self.deliveries(&self.audience.players.inboxes)
            .print("guess to stream");
        if self.game.options.spectators > 0 {
            self.deliveries(&self.audience.spectators.inboxes)
                .print("solve to spectator");
        }
        if let Some(error) = self.audience.players.any_error() {
            println!("    an interruption: {error:.200}");
        }
        self.deliveries(std::slice::from_ref(self.handled))
            .print("solve to group");
    }

    fn deliveries(&self, inboxes: &[Inbox]) -> Summary {
        let guesses = self.guesses.iter();
        let due: HashMap<_, _> = guesses
            .filter_map(|guess| Some((guess.entry.offset?, guess.sample.due)))
            .collect();
        let events = inboxes.iter().flat_map(|inbox| inbox.lock().events.clone());
        let samples = events
            .filter_map(|(offset, arrival)| Some(Sample::between(*due.get(&offset)?, arrival)));
        Summary::of(&Vec::from_iter(samples))
    }

    fn print_periods(&self) {
        for period in &self.operations.periods {
            let [start, end] =
                [period.span.start, period.span.end].map(|time| time - self.game.start);
            let is_within = |sample: &&Sample| period.span.contains(&sample.ended);
            Summary::print_header(&format!("from {start:.0?} to {end:.0?}"));
            Summary::of(self.guess_samples().filter(is_within)).print("guess");
            let reads = self.pages.iter().flat_map(|page| &page.guesses);
            Summary::of(reads.filter(is_within)).print("own guesses");
            println!(
                "the nodes use {:.0} % of a core, and the largest ends with {} MB",
                100.0 * period.cpu_time.div_duration_f64(end - start),
                period.memory_kb / 1_000
            );
        }
    }

    fn print_usage(&self) {
        println!("\nprocess              CPU s  % of a core  peak MB");
        for (name, usage) in &self.operations.usage {
            match usage {
                Ok(usage) => println!(
                    "{name:<18}{:>8.1}{:>13.0}{:>9}",
                    usage.cpu_time.as_secs_f64(),
                    100.0
                        * usage
                            .cpu_time
                            .div_duration_f64(usage.until - self.game.start),
                    usage.peak_memory_mb
                ),
                Err(error) => println!("{name:<18}{error:#}"),
            }
        }
    }

    fn print_span(&self, label: &str, span: &Range<Instant>) {
        let start = (span.start - self.game.start).as_secs_f64();
        println!(
            "{label}: {:.0} ms, at {start:.3} s",
            ms(span.end - span.start)
        );
    }

    /// Returns whether the only election was the one after the kill. That may take several terms.
    fn print_elections(&self) -> bool {
        let Operations {
            first_leader,
            leaders,
            kill,
            ..
        } = self.operations;
        let before = leaders.range(..kill.leader).count();
        let after = leaders.len() - before - 1;
        let (first, killed) = (first_leader.term, kill.leader.term);
        let last = leaders.last().map_or(killed, |leader| leader.term);
        println!(
            "elections: {before} before the kill (term {first} to {killed}), \
             {after} after it (to term {last})"
        );
        (before, after) == (0, 1)
    }
}

pub(super) fn print_checks(checks: &[(&str, Result<()>)]) -> ExitCode {
    let mut status = ExitCode::SUCCESS;
    for (name, verdict) in checks {
        match verdict {
            Ok(()) => println!("check {name}: ok"),
            Err(fault) => {
                println!("check {name}: FAILED: {fault:#}");
                status = ExitCode::FAILURE;
            }
        }
    }
    status
}

/// Returns the time from the kill to the first acknowledgement of a guess that was due after it.
/// Without such a guess it is empty, so that it excuses no later failure.
fn failover<'a>(kill: Instant, guesses: impl Iterator<Item = &'a Sample>) -> Range<Instant> {
    let later = guesses.filter(|guess| guess.due > kill && guess.error.is_none());
    kill..later.map(|guess| guess.ended).min().unwrap_or(kill)
}

fn is_outside(failover: &Range<Instant>, request: &Sample) -> bool {
    request.ended < failover.start || request.due > failover.end
}
