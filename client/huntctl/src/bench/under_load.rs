//! Benchmarks of appending, with or without subscribers and readers beside it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use futures::try_join;
use huntlog_client::proto;
use tokio::time::sleep_until;

use super::args::LoadArguments;
use super::check::{Acknowledged, Findings};
use super::load::Load;
use super::observe::Usages;
use super::payload::Payloads;
use super::recorder::{Interval, Recorder, Window};
use super::report::{Report, RunReport};
use super::subscribers::Subscribers;
use super::target::Target;
use crate::failure::Failure;
use crate::progress;

/// The interval between two steps of the progress bar, and of the timeline.
const STEP: Duration = Duration::from_secs(1);

pub(super) async fn run(
    target: &mut Target,
    runs: u16,
    arguments: &LoadArguments,
    subscribers: u16,
    readers: u16,
) -> Result<Report, Failure> {
    target.aim(arguments).await?;
    target.options.connections = usize::from(arguments.connections);
    target.options.max_buffered_bytes = arguments.buffer_bytes();
    let (target, batch, players) = (&*target, arguments.batch, arguments.players);
    let (hunts, from_offsets) = target.create_hunts(arguments.hunts, players).await?;
    let load = Load::open(target, &target.name, arguments).await?;
    let sessions = load.producers.iter().map(|it| it.session().to_owned());
    let mut acknowledged = Acknowledged::new(sessions, batch, from_offsets);
    let mut report = Report::default();
    for number in 1..=runs {
        let stamp = rand::random();
        let payloads = hunts.iter().cloned().map(|hunts| {
            let stamped = (subscribers > 0).then_some(stamp);
            Payloads::new(hunts, players, batch, arguments.event_bytes, stamped)
                .sharded(target.track.as_ref())
        });
        let payloads = payloads.collect();
        // Subscribers are in place before the first event is due. A subscription has begun when
        // the node's first message arrives, and a node sends one at least every second.
        let origin = Instant::now() + Duration::from_secs(if subscribers > 0 { 2 } else { 0 });
        let window = Window::new(origin, arguments.warm_up, arguments.duration);
        let subscribers = Subscribers::start(subscribers, target, None, stamp, window).await?;
        sleep_until(origin.into()).await;

        let recorder = Arc::new(Recorder::new(window, arguments.verify));
        let ((), (usages, timeline), read) = try_join!(
            load.run(payloads, Arc::clone(&recorder)),
            observe(target, number, &recorder, arguments.timeline),
            try_join_all((0..readers).map(|_| read_over_and_over(target, window)))
        )?;

        let mut tally = recorder.finish();
        acknowledged.add(&mut tally);
        let mut figures = tally.figures(&window);
        subscribers.finish(tally.end_offsets, &mut figures).await?;
        figures.insert("read", window.rate(read.iter().sum()));
        usages.add_to(&mut figures, tally.events);
        report.runs.push(RunReport {
            figures,
            errors: tally.errors,
            nodes: usages.nodes(&target.observer, tally.events),
            timeline,
        });
    }
    if arguments.verify {
        let found = report.verified.insert(Findings::default());
        acknowledged.compare(&target.client()?, found).await?;
    }
    Ok(report)
}

/// Observes the resources during a run's window, and shows its progress.
async fn observe(
    target: &Target,
    number: u16,
    recorder: &Recorder,
    has_timeline: bool,
) -> Result<(Usages, Vec<Interval>), Failure> {
    let Window { start, end, .. } = recorder.window;
    sleep_until(start.into()).await;
    let before = target.observer.observe().await;
    let bar = progress::bar((end - start).as_secs(), "bench");
    let (mut timeline, mut since) = (Vec::new(), Instant::now());
    recorder.end_interval(since);
    let mut next = start + STEP;
    while next < end + STEP {
        sleep_until(next.min(end).into()).await;
        next += STEP;
        bar.set_position(start.elapsed().as_secs());
        bar.set_message(format!("run {number}, {} events", recorder.events()));
        if has_timeline {
            timeline.push(recorder.end_interval(since));
            since = Instant::now();
        }
    }
    bar.finish_and_clear();
    Ok((target.observer.since(before).await, timeline))
}

/// Reads each log from its start, again and again, until the window's end. Returns the
/// number of events read within the window.
async fn read_over_and_over(target: &Target, window: Window) -> Result<u64, Failure> {
    let (client, mut events) = (target.reader().await?, 0);
    for partition in target.partitions.iter().copied().cycle() {
        let mut reader = client.at(partition).read(proto::ReadRequest::default());
        while let Some(page) = reader.next_page().await? {
            let now = Instant::now();
            if now >= window.end {
                return Ok(events);
            }
            if window.contains(now) {
                events += page.len() as u64;
            }
        }
    }
    Ok(events)
}
