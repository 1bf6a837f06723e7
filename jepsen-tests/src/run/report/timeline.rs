//! The course of a run over time, taken from its history. Outages are measured per partition and
//! the worst is reported, so that writes to other partitions cannot hide an outage.

use std::collections::HashMap;

use huntlog_client::partition_of;
use serde::Serialize;

use crate::history::{Event, Fault, History, Kind, Op, Phase, Process};

/// The time after a fault's end during which a write outage is still attributed to the fault.
const AFTERMATH_NS: u64 = 5_000_000_000;
const SECOND_NS: u64 = 1_000_000_000;
const NS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Latency {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

/// One fault and its effect on writes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Window {
    pub fault: String,
    pub nodes: Vec<u64>,
    /// The time of the beginning.
    pub start_s: f64,
    /// The time when the fault was healed. If no healing is recorded, the end of the history.
    pub stop_s: f64,
    /// The longest time without an acknowledged write, from the fault's beginning until
    /// a while after its end.
    pub silence_ms: u64,
    /// The time from the fault's start until a new write is acknowledged; `None` if none ever
    /// is. Writes sent before the fault do not count.
    pub recovery_ms: Option<u64>,
    /// The time from the fault's end until a write is acknowledged.
    pub healing_ms: Option<u64>,
}

/// A period without an acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Gap {
    /// The time at which the period begins.
    pub start_s: f64,
    /// The length of the period.
    pub ms: u64,
}

/// The distribution of a duration over all faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Spread {
    pub median_ms: u64,
    pub max_ms: u64,
    /// The number of faults without a measurement, usually because no write was acknowledged
    /// afterwards.
    pub never: usize,
}

impl Spread {
    /// The distribution of `times_ms`; none if it has no durations.
    pub(super) fn of(times_ms: impl Iterator<Item = Option<u64>>) -> Option<Self> {
        let all: Vec<Option<u64>> = times_ms.collect();
        let mut seen: Vec<u64> = all.iter().copied().flatten().collect();
        seen.sort_unstable();
        Some(Self {
            median_ms: *seen.get(seen.len() / 2)?,
            max_ms: *seen.last()?,
            never: all.len() - seen.len(),
        })
    }
}

/// The writes and unknown outcomes of one second.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Second {
    pub(super) ok: u64,
    /// The number of operations with an unknown outcome.
    pub(super) unknown: u64,
    /// The latencies of the acknowledged writes, sorted.
    pub(super) latencies_ms: Vec<f64>,
}

/// The given percentile of the sorted values.
pub(super) fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let index = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(index).copied().unwrap_or_default()
}

fn is_write(op: &Op) -> bool {
    written_hunt(op).is_some()
}

fn written_hunt(op: &Op) -> Option<&str> {
    match op {
        Op::Append(append) => Some(&append.key),
        Op::Claim(claim) => claim.key.split('/').next(),
        _ => None,
    }
}

/// Lists the acknowledged writes, each with its time and latency.
fn acknowledged(history: &History) -> Vec<(u64, u64)> {
    acknowledged_by_partition(history, 1).concat()
}

/// Does the same as [`acknowledged`] for each partition.
fn acknowledged_by_partition(history: &History, partitions: u32) -> Vec<Vec<(u64, u64)>> {
    let mut begun: HashMap<Process, u64> = HashMap::new();
    let mut all = vec![Vec::new(); partitions as usize];
    for event in history.events() {
        let Some(hunt) = written_hunt(&event.op) else {
            continue;
        };
        match event.kind {
            Kind::Invoke => drop(begun.insert(event.process, event.time_ns)),
            Kind::Ok => {
                let since = begun.remove(&event.process).unwrap_or(event.time_ns);
                all[partition_of(hunt, partitions) as usize]
                    .push((event.time_ns, event.time_ns - since));
            }
            Kind::Fail | Kind::Info => {}
        }
    }
    all
}

#[expect(clippy::cast_precision_loss, reason = "a run is shorter than 2^52 ns")]
fn ms(ns: u64) -> f64 {
    ns as f64 / 1e6
}

pub(super) fn latency(history: &History) -> Latency {
    let mut all: Vec<f64> = acknowledged(history)
        .iter()
        .map(|(_, took)| ms(*took))
        .collect();
    all.sort_by(f64::total_cmp);
    Latency {
        p50_ms: percentile(&all, 50),
        p99_ms: percentile(&all, 99),
        max_ms: all.last().copied().unwrap_or_default(),
    }
}

pub(super) fn seconds(history: &History) -> Vec<Second> {
    let last = history.events().last().map_or(0, |event| event.time_ns);
    let second = |ns: u64| usize::try_from(ns / SECOND_NS).expect("a run is not that long");
    let mut seconds = vec![Second::default(); second(last) + 1];
    for (time, took) in acknowledged(history) {
        let second = &mut seconds[second(time)];
        second.ok += 1;
        second.latencies_ms.push(ms(took));
    }
    let unknown =
        |event: &&Event| event.kind == Kind::Info && matches!(event.process, Process::Client(_));
    for event in history.events().iter().filter(unknown) {
        seconds[second(event.time_ns)].unknown += 1;
    }
    for second in &mut seconds {
        second.latencies_ms.sort_by(f64::total_cmp);
    }
    seconds
}

/// The longest period without an acknowledged write, excluding the periods in which a fault
/// left no quorum.
pub(super) fn gap(
    history: &History,
    partitions: u32,
    takes_quorum: impl Fn(&Fault) -> bool,
) -> Option<Gap> {
    let all = acknowledged_by_partition(history, partitions);
    let gaps = all
        .iter()
        .filter_map(|oks| gap_between(history, oks, &takes_quorum));
    gaps.max_by_key(|gap| gap.ms)
}

fn gap_between(
    history: &History,
    oks: &[(u64, u64)],
    takes_quorum: impl Fn(&Fault) -> bool,
) -> Option<Gap> {
    let mut writes = history.events().iter().filter(|event| is_write(&event.op));
    let mut since = writes.next()?.time_ns;
    let end = writes.next_back()?.time_ns;
    let oks = oks.iter().map(|&(ok, _)| (ok, ok));
    let without_quorum = faults(history)
        .filter(|(fault, ..)| takes_quorum(fault))
        .map(|(_, start, stop)| (start, stop.unwrap_or(end)));
    let mut breaks: Vec<(u64, u64)> = oks.chain(without_quorum).collect();
    breaks.push((end, end));
    breaks.sort_unstable();
    let gaps = breaks.into_iter().map(|(start, stop)| {
        let gap = (start.saturating_sub(since), since);
        since = since.max(stop);
        gap
    });
    let (longest, start) = gaps.max()?;
    Some(Gap {
        start_s: ms(start) / 1e3,
        ms: longest / NS_PER_MS,
    })
}

/// Lists each fault with its start time and, if the history records one, its end time.
fn faults(history: &History) -> impl Iterator<Item = (&Fault, u64, Option<u64>)> {
    let events = history.events();
    let begun = events.iter().enumerate();
    begun.filter_map(|(position, event)| match &event.op {
        Op::Fault(fault) if fault.phase == Phase::Start => {
            let stop = stop(&events[position + 1..], &fault.name);
            Some((fault, event.time_ns, stop))
        }
        _ => None,
    })
}

pub(super) fn windows(history: &History, partitions: u32) -> Vec<Window> {
    let later = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
    let worse = |(one, other): (Window, Window)| Window {
        silence_ms: one.silence_ms.max(other.silence_ms),
        recovery_ms: later(one.recovery_ms, other.recovery_ms),
        healing_ms: later(one.healing_ms, other.healing_ms),
        ..one
    };
    acknowledged_by_partition(history, partitions)
        .iter()
        .map(|writes| windows_of(history, writes))
        .reduce(|one, other| one.into_iter().zip(other).map(worse).collect())
        .unwrap_or_default()
}

fn windows_of(history: &History, writes: &[(u64, u64)]) -> Vec<Window> {
    let oks: Vec<u64> = writes.iter().map(|(time, _)| *time).collect();
    let last = |events: &mut dyn Iterator<Item = &Event>| events.last().map_or(0, |e| e.time_ns);
    let end = last(&mut history.events().iter());
    // Measure outages only up to the last write, because nothing is written during the final
    // reads.
    let last_write = last(&mut history.events().iter().filter(|event| is_write(&event.op)));
    let mut windows = Vec::new();
    for (fault, start, stop) in faults(history) {
        let until = (stop.unwrap_or(end) + AFTERMATH_NS).min(last_write);
        let recovered = writes.iter().find(|(time, took)| time - took >= start);
        let healed = stop.and_then(|stop| {
            let ok = oks.get(oks.partition_point(|ok| *ok < stop))?;
            Some((ok - stop) / NS_PER_MS)
        });
        windows.push(Window {
            fault: fault.name.clone(),
            nodes: fault.nodes.clone(),
            start_s: ms(start) / 1e3,
            stop_s: ms(stop.unwrap_or(end)) / 1e3,
            silence_ms: silence(&oks, start, until) / NS_PER_MS,
            recovery_ms: recovered.map(|(time, _)| (time - start) / NS_PER_MS),
            healing_ms: healed,
        });
    }
    windows
}

/// The time at which the fault `name` was healed. `later` holds the events after its start.
/// Returns `None` if another fault of that name begins first.
fn stop(later: &[Event], name: &str) -> Option<u64> {
    let of_it = |event: &&Event| matches!(&event.op, Op::Fault(fault) if fault.name == name);
    let next = later.iter().find(of_it)?;
    let is_stop = matches!(&next.op, Op::Fault(fault) if fault.phase == Phase::Stop);
    is_stop.then_some(next.time_ns)
}

/// The longest gap between acknowledged writes, among the gaps that overlap `start..end`.
/// If no write follows, the last gap ends at `end`.
fn silence(oks: &[u64], start: u64, end: u64) -> u64 {
    let before = oks.partition_point(|ok| *ok < start);
    let mut since = before.checked_sub(1).map_or(start, |index| oks[index]);
    let mut longest = 0;
    for ok in &oks[before..] {
        if since >= end {
            return longest;
        }
        longest = longest.max(ok - since);
        since = *ok;
    }
    longest.max(end.saturating_sub(since))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Append, Read, Recorder};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// An event to record; its time in milliseconds is given beside it.
    enum Entry {
        /// A write that takes 10 ms.
        Write,
        /// A write that began long before.
        Late,
        /// A write that is never answered.
        Lost,
        Read,
        Start(&'static str),
        Stop(&'static str),
    }

    fn history(entries: &[(u64, Entry)]) -> History {
        let now = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&now);
        let recorder = Recorder::new(move || clock.load(Ordering::Relaxed));
        let at = |ms: u64| now.store(ms * NS_PER_MS, Ordering::Relaxed);
        let append = || {
            Op::Append(Append {
                offset: Some(0),
                ..Append::default()
            })
        };
        let fault = |name: &str, phase| {
            recorder.fault(Fault {
                name: name.to_owned(),
                phase,
                nodes: vec![1],
                detail: None,
            });
        };
        let mut slow_client = recorder.client();
        let has_late = entries
            .iter()
            .any(|(_, entry)| matches!(entry, Entry::Late));
        let mut late = has_late.then(|| slow_client.invoke(append()));
        let mut client = recorder.client();
        for (time, entry) in entries {
            at(*time);
            match entry {
                Entry::Start(name) => fault(name, Phase::Start),
                Entry::Stop(name) => fault(name, Phase::Stop),
                Entry::Late => late.take().expect("one").ok(append()),
                Entry::Lost => client.invoke(append()).info("no answer"),
                Entry::Read => client.invoke(Op::Read(Read::default())).info("no answer"),
                Entry::Write => {
                    at(time - 10);
                    let open = client.invoke(append());
                    at(*time);
                    open.ok(append());
                }
            }
        }
        recorder.history()
    }

    fn writes(at_ms: impl IntoIterator<Item = u64>) -> Vec<(u64, Entry)> {
        at_ms.into_iter().map(|at| (at, Entry::Write)).collect()
    }

    #[test]
    fn a_fault_is_measured_by_the_longest_silence_around_it() {
        let mut entries = writes([100, 900, 1_000]);
        entries.extend([(1_050, Entry::Start("kill")), (1_500, Entry::Stop("kill"))]);
        entries.extend(writes([1_700, 1_800, 9_000, 12_000]));
        let history = history(&entries);
        let windows = windows(&history, 1);
        assert_eq!(windows.len(), 1);
        assert_eq!(windows[0].silence_ms, 7_200);
        assert!((windows[0].stop_s - 1.5).abs() < 1e-9);
        let latency = latency(&history);
        assert!((latency.p50_ms - 10.0).abs() < 1e-9, "{latency:?}");
        let seconds = seconds(&history);
        let ok: Vec<u64> = seconds.iter().map(|second| second.ok).collect();
        assert_eq!(ok, [2, 3, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 1]);
    }

    #[test]
    fn without_further_writes_silence_lasts_until_the_clients_give_up() {
        let mut entries = writes([900]);
        entries.extend([(1_000, Entry::Start("kill")), (1_500, Entry::Stop("kill"))]);
        entries.extend([(4_000, Entry::Lost), (9_000, Entry::Read)]);
        let window = &windows(&history(&entries), 1)[0];
        assert_eq!(window.silence_ms, 3_100);
        assert_eq!((window.recovery_ms, window.healing_ms), (None, None));
    }

    #[test]
    fn the_writes_of_one_partition_do_not_hide_the_silence_of_another() {
        let mut entries = vec![(1_000, Entry::Start("kill"))];
        entries.extend(writes([1_100, 1_200, 1_300]));
        // All writes have one key, so one of the two partitions gets none.
        let window = &windows(&history(&entries), 2)[0];
        assert_eq!((window.silence_ms, window.recovery_ms), (300, None));
    }

    #[test]
    fn an_unhealed_fault_lasts_until_the_end_of_the_run() {
        let mut entries = writes([900]);
        entries.push((1_000, Entry::Start("kill")));
        entries.extend(writes([1_200]));
        entries.extend([(2_000, Entry::Start("kill")), (2_500, Entry::Stop("kill"))]);
        entries.extend(writes([3_000]));
        let windows = windows(&history(&entries), 1);
        let stops: Vec<f64> = windows.iter().map(|window| window.stop_s).collect();
        assert_eq!(stops, [3.0, 2.5]);
        assert_eq!(windows[0].healing_ms, None);
    }

    #[test]
    fn a_gap_is_counted_only_while_there_is_a_quorum() {
        let mut entries = writes([1_000, 1_100]);
        entries.extend([
            (1_200, Entry::Start("kill-all")),
            (3_200, Entry::Stop("kill-all")),
        ]);
        entries.extend(writes([3_500, 4_200]));
        entries.extend([(4_300, Entry::Lost), (9_000, Entry::Read)]);
        let history = history(&entries);
        let of = |name: &'static str| gap(&history, 1, |fault| fault.name == name).expect("one");
        let (counted, all) = (of("kill-all"), of("none"));
        assert_eq!((counted.ms, all.ms), (700, 2_400));
        assert!((counted.start_s - 3.5).abs() < 1e-9, "{counted:?}");
    }

    #[test]
    fn recovery_is_measured_by_a_write_that_began_during_the_fault() {
        let entries = [
            (1_000, Entry::Start("pause")),
            // The leader had received the write before the fault.
            (1_002, Entry::Late),
            (1_400, Entry::Write),
            (2_000, Entry::Stop("pause")),
            (2_030, Entry::Write),
        ];
        let windows = windows(&history(&entries), 1);
        assert_eq!(windows[0].recovery_ms, Some(400));
        assert_eq!(windows[0].healing_ms, Some(30));
        let times = [Some(30), None, Some(10), Some(20)];
        let spread = Spread::of(times.into_iter()).expect("some");
        assert_eq!((spread.median_ms, spread.max_ms, spread.never), (20, 30, 1));
        assert_eq!(Spread::of([None].into_iter()), None);
    }
}
