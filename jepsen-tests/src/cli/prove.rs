//! `huntlog-jepsen prove`: plants each bug and shows that the simulation finds it.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clap::Args;
use huntlog_planted::KnownBug;

use super::ending::{Ending, Failure, interrupts};
use super::seeds::{NO_VERDICT, SeedRun, Seeds};
use crate::interrupt::Interrupts;
use crate::sim::{Fault, Outcome, WorldKind};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The seeds: one seed, or A..B with B included.
    #[arg(long, default_value = "1..300")]
    seeds: Seeds,
    /// The bugs, separated by commas; by default, all that the simulation can find.
    #[arg(long, value_delimiter = ',', value_name = "NAME,..")]
    bugs: Vec<KnownBug>,
    /// Runs every seed, even after one has found the bug.
    #[arg(long)]
    all: bool,
    /// Milliseconds of simulated time under faults.
    #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(1..=3_600_000))]
    ticks: u64,
    /// The number of seeds that run at once.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=64))]
    jobs: u64,
}

pub(super) fn run(arguments: &Arguments) -> Result<Ending, Failure> {
    require_bugs()?;
    let mut bugs = arguments.bugs.clone();
    if bugs.is_empty() {
        // No simulated world has enough moves, threads, lost disks, unary appends, hours or evictions for
        // these. The part `bugs` proves them with tests.
        let is_simulated = |bug: &KnownBug| {
            !matches!(
                bug,
                KnownBug::DroppedReplicaVotes
                    | KnownBug::ReadsOnMainRuntime
                    | KnownBug::FormerPeersIgnored
                    | KnownBug::RemovedFirstNodeForgotten
                    | KnownBug::RefusalHidesUnknown
                    | KnownBug::DoubtExpiresEarly
                    | KnownBug::IndexChunkOffByOne
            )
        };
        bugs.extend(KnownBug::all().filter(is_simulated));
    }
    let interrupts = interrupts()?;
    let controls = Controls::default();
    let mut missed = Vec::new();
    say(&format!(
        "{:27} {:>9} {:>6}  by, in how many seeds",
        "bug", "noticed", "first"
    ));
    for bug in bugs {
        let row = prove(bug, arguments, &controls, &interrupts);
        interrupts.check().map_err(Failure::failed)?;
        say(&row.to_string());
        if row.noticed.is_empty() {
            missed.push(bug.name());
        }
    }
    if missed.is_empty() {
        say("every bug is noticed");
        return Ok(Ending::Valid);
    }
    say(&format!("NOT NOTICED: {}", missed.join(", ")));
    Ok(Ending::Invalid)
}

fn say(line: &str) {
    // An error here means that the reader of the output is gone.
    let _ = writeln!(io::stdout().lock(), "{line}");
}

/// The result for one bug.
struct Row {
    bug: KnownBug,
    seeds: u64,
    /// The kinds of violations found, by seed.
    noticed: BTreeMap<u64, Vec<String>>,
    /// Seeds without an outcome, and seeds that fail without the bug too.
    inconclusive: u64,
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut by: BTreeMap<&str, u64> = BTreeMap::new();
        for kind in self.noticed.values().flatten() {
            *by.entry(kind).or_default() += 1;
        }
        let mut by: Vec<(&str, u64)> = by.into_iter().collect();
        by.sort_by_key(|(_, seeds)| std::cmp::Reverse(*seeds));
        let by: Vec<String> = by
            .iter()
            .map(|(kind, seeds)| format!("{kind} {seeds}"))
            .collect();
        let share = format!("{}/{}", self.noticed.len(), self.seeds);
        let first = self
            .noticed
            .keys()
            .next()
            .map_or_else(|| "-".to_owned(), u64::to_string);
        let name = self.bug.name();
        write!(f, "{name:27} {share:>9} {first:>6}  {}", by.join(", "))?;
        if self.inconclusive > 0 {
            write!(f, " (inconclusive seeds: {})", self.inconclusive)?;
        }
        Ok(())
    }
}

/// Returns the settings of the simulations that search for `bug`. With four partitions on three
/// nodes, two partitions share a leader.
fn world_of(bug: KnownBug) -> SeedRun {
    let partitioned = |partitions, favoured| SeedRun {
        partitions: Some(partitions),
        favoured,
        ..SeedRun::default()
    };
    let of_kind = |world, favoured| SeedRun {
        world: Some(world),
        favoured,
        ..SeedRun::default()
    };
    match bug {
        KnownBug::BeatAcksEveryGroup => partitioned(4, Some(Fault::OnePartitionLeader)),
        KnownBug::GroupRemovalEndsNode | KnownBug::SegmentOrderTakenForAge => {
            partitioned(4, Some(Fault::Member))
        }
        KnownBug::CheckpointOmitsIdle | KnownBug::UnknownSentElsewhere => {
            partitioned(4, Some(Fault::OnePartitionQuorum))
        }
        KnownBug::VotesUnderOneKey => partitioned(4, Some(Fault::Kill)),
        KnownBug::AnswerCreditedByName => partitioned(4, None),
        KnownBug::SlotNotChecked
        | KnownBug::NotHereNotRecorded
        | KnownBug::UntilTimeEndsEarly
        | KnownBug::CursorTakesOtherProgress => partitioned(2, None),
        KnownBug::DormantReplicaErased
        | KnownBug::RemovedBeforePromoted
        | KnownBug::DormantReplicaDeaf => of_kind(WorldKind::Moving, None),
        KnownBug::NeverRetargeted => of_kind(WorldKind::Moving, Some(Fault::KillTarget)),
        KnownBug::DormantTailPins | KnownBug::MoveIgnoresHistory => {
            of_kind(WorldKind::Retaining, None)
        }
        KnownBug::CopyIgnoresRoom => of_kind(WorldKind::Moving, Some(Fault::Member)),
        KnownBug::StallIgnored => of_kind(WorldKind::Moving, Some(Fault::DiskHung)),
        KnownBug::SubscriptionOutlivesReplica | KnownBug::HealsAtOnce => {
            of_kind(WorldKind::Calm, None)
        }
        KnownBug::ReservationIgnored | KnownBug::PoolWithoutGroups => {
            of_kind(WorldKind::Pooled, None)
        }
        KnownBug::MemberDropsReplica => of_kind(WorldKind::Moving, Some(Fault::Compact)),
        KnownBug::SolveBlanked
        | KnownBug::PayloadNotBlanked
        | KnownBug::MetadataNotBlanked
        | KnownBug::LookAheadKeepsErased
        | KnownBug::SnapshotNotBlanked
        | KnownBug::CompactionForgetsVote => of_kind(WorldKind::Plain, Some(Fault::Compact)),
        KnownBug::MinorityEndsLease => of_kind(WorldKind::Plain, Some(Fault::RefusingPort)),
        KnownBug::UncallableLeaderStays => of_kind(WorldKind::Plain, Some(Fault::Firewall)),
        KnownBug::ElectionsNeverBackOff => of_kind(WorldKind::Plain, Some(Fault::DiskSlowAll)),
        KnownBug::CallForgetsUnknown => of_kind(WorldKind::Plain, Some(Fault::ClusterOutage)),
        KnownBug::LogTimeStandsStill => of_kind(WorldKind::Plain, Some(Fault::ClockJump)),
        KnownBug::StampWithoutClocks
        | KnownBug::ClockStepTrusted
        | KnownBug::StepIgnored
        | KnownBug::StepInheritsWait
        | KnownBug::PlayIgnoresDoubt
        | KnownBug::WatermarkOverrulesSegments
        | KnownBug::FutureStampsPin
        | KnownBug::RetentionTrustsClock => of_kind(WorldKind::Timed, None),
        KnownBug::FullLeaderAdmits | KnownBug::FullLeaderStays => {
            of_kind(WorldKind::Plain, Some(Fault::MemoryFull))
        }
        KnownBug::FollowerStopsWhenFull => of_kind(WorldKind::Plain, Some(Fault::DiskFull)),
        KnownBug::SlowStreamDropped => of_kind(WorldKind::Plain, Some(Fault::LimitedBandwidth)),
        KnownBug::QuorumlessLeaderBeats | KnownBug::HeartbeatProvesCurrent => {
            of_kind(WorldKind::Plain, Some(Fault::PartitionGraph))
        }
        _ => of_kind(WorldKind::Plain, None),
    }
}

/// Runs the seeds with the bug planted, until all have run or the command is
/// interrupted. Stops at the first seed that finds the bug, unless `--all` is given.
fn prove(
    bug: KnownBug,
    arguments: &Arguments,
    controls: &Controls,
    interrupts: &Interrupts,
) -> Row {
    let next = AtomicU64::new(arguments.seeds.first);
    let enough = AtomicBool::new(false);
    let row = Mutex::new(Row {
        bug,
        seeds: 0,
        noticed: BTreeMap::new(),
        inconclusive: 0,
    });
    let work = || {
        while !enough.load(Ordering::Relaxed) && interrupts.check().is_ok() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > arguments.seeds.last {
                return;
            }

            let planted = SeedRun {
                seed,
                ticks: arguments.ticks,
                bug: Some(bug),
                ..world_of(bug)
            };
            let outcome = planted.spawn(None, interrupts);
            let kinds = outcome.map(|outcome| kinds(&outcome));
            let noticed = kinds.as_ref().is_ok_and(|kinds| !kinds.is_empty());
            let sound = !noticed || controls.is_sound(planted, interrupts);
            let mut row = row.lock().expect("no thread panics while it counts");
            row.seeds += 1;
            match kinds {
                Ok(kinds) if noticed && sound => {
                    row.noticed.insert(seed, kinds);
                    enough.fetch_or(!arguments.all, Ordering::Relaxed);
                }
                Ok(_) => row.inconclusive += u64::from(noticed),
                Err(_) => row.inconclusive += 1,
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(work);
        }
    });
    row.into_inner().expect("no thread panicked")
}

/// Control runs: the same seeds without the bug. If a seed also fails without the bug, its
/// failure with the bug proves nothing.
#[derive(Default)]
struct Controls {
    /// The verdicts of the control runs, keyed by each run's arguments.
    sound: Mutex<BTreeMap<Vec<String>, bool>>,
}

impl Controls {
    fn is_sound(&self, planted: SeedRun, interrupts: &Interrupts) -> bool {
        let control = SeedRun {
            bug: None,
            ..planted
        };
        let known = self.known().get(&control.arguments()).copied();
        known.unwrap_or_else(|| {
            let sound = control
                .spawn(None, interrupts)
                .is_ok_and(|outcome| outcome.violations.is_empty());
            self.known().insert(control.arguments(), sound);
            sound
        })
    }

    fn known(&self) -> std::sync::MutexGuard<'_, BTreeMap<Vec<String>, bool>> {
        self.sound.lock().expect("no thread panics while it looks")
    }
}

/// The distinct kinds of violations in `outcome`. A kind is a broken invariant or a node's
/// failure. "No verdict" does not count as a violation.
fn kinds(outcome: &Outcome) -> Vec<String> {
    let mut kinds = Vec::new();
    for violation in &outcome.violations {
        let (head, _) = violation.split_once(": ").unwrap_or((violation, ""));
        let kind = match head.strip_prefix("node ") {
            Some(rest) => format!("a node{}", rest.trim_start_matches(char::is_numeric)),
            None => head.to_owned(),
        };
        if kind != NO_VERDICT && !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}

#[cfg(feature = "planted-bugs")]
pub(super) fn plant(bug: KnownBug) -> Result<(), Failure> {
    bug.plant()
        .map_err(|other| Failure::usage(format!("{} is planted already", other.name())))
}

/// Always fails, because this build has no bugs to plant.
#[cfg(not(feature = "planted-bugs"))]
pub(super) fn plant(_: KnownBug) -> Result<(), Failure> {
    require_bugs()
}

/// Fails in a build without planted bugs.
fn require_bugs() -> Result<(), Failure> {
    if cfg!(feature = "planted-bugs") {
        return Ok(());
    }
    Err(Failure::usage(
        "this build has no bugs to plant: use scripts/prove, or build it with --features planted-bugs",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_violation_counts_once() {
        let violations = [
            "node 2 stopped: it differs",
            "node 3 stopped: it differs",
            "I7: at log index 8 node 2 has another digest",
            "no verdict: 3 ok operations",
        ];
        let outcome = Outcome {
            seed: 1,
            violations: violations.map(str::to_owned).into(),
            trace: (0, 0),
            simulated_ms: 0,
            nodes: 3,
            partitions: 1,
            faults: 0,
            ops: BTreeMap::new(),
            coverage: Vec::new(),
        };
        assert_eq!(kinds(&outcome), ["a node stopped", "I7"]);
    }
}
