//! Benchmark of questions about the past: a recorded hunt and many small ones, among position
//! reports.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::proto::{moment::Moment, what_if_request::Change};
use huntlog_client::{Client, Producer, event, proto};
use tokio::task::JoinSet;

use super::args::PastArguments;
use super::figures::{Figures, PAST, add_latencies};
use super::payload::Payloads;
use super::report::Report;
use super::target::{NEIGHBOURS, Target};
use crate::failure::Failure;
use crate::replay::recording::{Layout, Puzzle, Recording};
use crate::run::latency::Latencies;
use crate::run::ledger::offset;

/// The position reports in a request, and the requests in flight, while the log is filled.
const BATCH: u16 = 128;
const IN_FLIGHT: usize = 16;
/// The bystander appends 20,000 events a second.
const BYSTANDER_BATCH: u16 = 20;
const BYSTANDER_STEP: Duration = Duration::from_millis(1);
/// The time for which the bystander is measured alone.
const ALONE: Duration = Duration::from_secs(5);

pub(super) async fn run(target: &mut Target, bench: &PastArguments) -> Result<Report, Failure> {
    let recording = Recording::read(&bench.recording, &Layout::default())?;

    // The first hunt is the recorded one. Each of the others has some of its teams.
    let ids = (0_u64..).map(|number| format!("{}-{number}", target.name));
    let ids = ids.filter(|id| huntlog_client::partition_of(id, target.layout.original) == 0);
    let hunts = Vec::from_iter(ids.take(1 + bench.hunts as usize));
    let producer = target.client()?.at(0).session(&target.name).await?;
    target.clean_up.note(hunts.clone());
    let offsets = fill(&producer, &recording, &hunts, bench).await?;
    target.options.answer_timeout = target.options.timeout;

    let mut report = Report::default();
    for _ in 0..bench.common.runs {
        let clients = connect_callers(target, bench)?;
        let ask = |hunts, count, without_cache| {
            ask_moments(&clients, hunts, &offsets, count, without_cache)
        };
        let (mut figures, few) = (Figures::new(), bench.moments.div_ceil(50));
        for (prefix, hunts, count, without_cache) in [
            ("moment_", &hunts[..], bench.moments, true),
            ("recorded_", &hunts[..1], few, true),
            ("cached_", &hunts[..1], bench.moments.div_ceil(4), false),
        ] {
            let times_us = ask(hunts, count, without_cache).await?;
            add_latencies(&mut figures, PAST, prefix, &times_us);
        }
        time_long_questions(&clients[0], &recording, &hunts[0], &mut figures).await?;

        let payloads = Payloads::new(hunts.clone(), 0, BYSTANDER_BATCH, bench.event_bytes, None);
        let alone = async {
            tokio::time::sleep(ALONE).await;
            Ok(())
        };
        let times_us = append_during(&producer, &payloads, alone).await?;
        add_latencies(&mut figures, PAST, "alone_", &times_us);
        let asking = ask(&hunts, bench.moments / 2, true);
        let times_us = append_during(&producer, &payloads, asking).await?;
        add_latencies(&mut figures, PAST, "beside_", &times_us);

        if let Some(cluster) = &mut target.spawned {
            cluster.restart_cold().await?;
            cluster.even_leaders(&target.options).await?;
            let clients = connect_callers(target, bench)?;
            try_join_all(clients.iter().map(|client| {
                client.hunt(proto::GetHuntRequest {
                    hunt: hunts[0].clone(),
                    ..Default::default()
                })
            }))
            .await?;
            let times_us =
                ask_moments(&clients, &hunts, &offsets, bench.moments.div_ceil(10), true).await?;
            add_latencies(&mut figures, PAST, "cold_", &times_us);
        }
        report.add(figures);
    }
    Ok(report)
}

/// Plays the hunts, with the position reports spread evenly between the guesses. Returns the offsets
/// at which all hunts exist.
async fn fill(
    producer: &Producer,
    recording: &Recording,
    hunts: &[String],
    bench: &PastArguments,
) -> Result<RangeInclusive<u64>, Failure> {
    let clue = |(number, puzzle): (usize, &Puzzle)| proto::Clue {
        id: format!("clue-{number}"),
        points: 1,
        answers: puzzle
            .answers
            .iter()
            .cloned()
            .chain([hex::encode(recording.digest)])
            .collect(),
        ..Default::default()
    };
    let definition = proto::HuntDefinition {
        clues: recording.puzzles.iter().enumerate().map(clue).collect(),
        ..Default::default()
    };
    let hunts_of = |team: usize| {
        std::iter::once(&hunts[0]).chain(hunts.get(1 + team % (hunts.len() - 1).max(1)))
    };
    let append = async |events| {
        let appended = producer.append_batch(events).await?.await?;
        let last = appended
            .outcomes
            .as_deref()
            .and_then(|all| offset(all.last()?));
        Ok::<_, Failure>(last.map_or(0, |last| last + 1))
    };
    let mut first = 0;
    for hunt in hunts {
        first = append(vec![
            event::hunt_created(hunt, definition.clone()),
            event::hunt_started(hunt),
        ])
        .await?;
    }
    for team in 0..recording.teams.len() {
        append(
            hunts_of(team)
                .map(|hunt| event::player_registered(hunt, &format!("team-{team}"), ""))
                .collect(),
        )
        .await?;
    }

    let payloads = Payloads::new(hunts.to_vec(), 0, BATCH, bench.event_bytes, None);
    let requests = bench.events.div_ceil(BATCH.into());
    let (mut guesses, mut tickets) = (
        recording.guesses.iter().zip(0_u64..).peekable(),
        VecDeque::new(),
    );
    for request in 1..=requests {
        let mut events = payloads.batch(request * u64::from(BATCH), 0, Duration::ZERO);
        while let Some((guess, _)) = guesses
            .next_if(|(_, number)| number * requests < request * recording.guesses.len() as u64)
        {
            let (team, clue) = (
                format!("team-{}", guess.team),
                format!("clue-{}", guess.puzzle),
            );
            events.extend(
                hunts_of(guess.team)
                    .map(|hunt| event::clue_attempted(hunt, &team, &clue, &guess.text)),
            );
        }
        for events in events.chunks(4_096) {
            tickets.push_back(producer.append_batch(events.to_vec()).await?);
        }
        while tickets.len() >= IN_FLIGHT
            && let Some(ticket) = tickets.pop_front()
        {
            ticket.await?;
        }
    }
    Ok(first..=append(vec![event::announced(&hunts[0], "", "That is all.")]).await?)
}

fn connect_callers(target: &Target, bench: &PastArguments) -> Result<Vec<Client>, Failure> {
    (0..bench.callers).map(|_| target.neighbour()).collect()
}

/// Asks for `count` scoreboards of random hunts at random offsets, one at a time with each client.
async fn ask_moments(
    clients: &[Client],
    hunts: &[String],
    offsets: &RangeInclusive<u64>,
    count: u32,
    without_cache: bool,
) -> Result<Latencies, Failure> {
    let (asked, mut callers) = (Arc::new(AtomicU32::new(0)), JoinSet::new());
    for client in clients {
        let (client, hunts, offsets, asked) = (
            client.clone(),
            hunts.to_vec(),
            offsets.clone(),
            asked.clone(),
        );
        let call = async move {
            let mut times = Vec::new();
            while asked.fetch_add(1, Relaxed) < count {
                let moment = Some(Moment::Offset(rand::random_range(offsets.clone())));
                let request = proto::GetScoreboardRequest {
                    hunt: hunts[rand::random_range(0..hunts.len())].clone(),
                    at: Some(proto::Moment {
                        moment,
                        partition: None,
                        without_cache,
                    }),
                    ..Default::default()
                };
                let began = Instant::now();
                client.scoreboard(request).await?;
                times.push(began.elapsed());
            }
            Ok::<_, Failure>(times)
        };
        callers.spawn_on(call, NEIGHBOURS.handle());
    }
    let mut times_us = Latencies::default();
    for times in callers.join_all().await {
        times?.into_iter().for_each(|took| times_us.record(took));
    }
    Ok(times_us)
}

/// Times 200 frames of the recorded hunt, and a what-if in which its first wrong guess is right.
async fn time_long_questions(
    client: &Client,
    recording: &Recording,
    hunt: &str,
    figures: &mut Figures,
) -> Result<(), Failure> {
    let request = proto::GetScoreboardHistoryRequest {
        hunt: hunt.to_owned(),
        frames: Some(Frames::Count(200)),
        ..Default::default()
    };
    let began = Instant::now();
    client.scoreboard_history(request).await?;
    figures.insert("history", began.elapsed().as_secs_f64() * 1e3);

    let wrong = recording
        .guesses
        .iter()
        .find(|guess| !guess.right && guess.text.contains(char::is_alphanumeric));
    let change = wrong.map(|guess| proto::ClueChange {
        clue: format!("clue-{}", guess.puzzle),
        add_answers: vec![guess.text.clone()],
        ..Default::default()
    });
    let change = Some(Change::Changes(proto::Changes {
        clues: Vec::from_iter(change),
        ..Default::default()
    }));
    let began = Instant::now();
    client
        .what_if(proto::WhatIfRequest {
            hunt: hunt.to_owned(),
            change,
            ..Default::default()
        })
        .await?;
    figures.insert("what_if", began.elapsed().as_secs_f64() * 1e3);
    Ok(())
}

/// Appends at a steady rate until `work` ends, and returns the times of the acknowledgements.
async fn append_during<T>(
    producer: &Producer,
    payloads: &Payloads,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<Latencies, Failure> {
    let mut tickets = JoinSet::new();
    let append = async {
        let (mut due, mut request) = (tokio::time::Instant::now(), 0);
        loop {
            tokio::time::sleep_until(due).await;
            match producer
                .append_batch(payloads.batch(request, 0, Duration::ZERO))
                .await
            {
                Ok(ticket) => tickets.spawn(async move { ticket.await.map(|_| due.elapsed()) }),
                Err(error) => return error,
            };
            (due, request) = (due + BYSTANDER_STEP, request + 1);
        }
    };
    tokio::select! {
        error = append => return Err(error.into()),
        done = work => drop(done?),
    }
    let mut times_us = Latencies::default();
    for took in tickets.join_all().await {
        times_us.record(took?);
    }
    Ok(times_us)
}
