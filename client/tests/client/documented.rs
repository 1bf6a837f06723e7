//! A program that uses the library as the manual shows it, mainly `docs/developing/rust.md` and
//! `client/README.md`. It is compiled, not run: a change that breaks it breaks users too. When a page
//! shows a new name, add it here.

#![expect(dead_code, reason = "the program only has to compile")]

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use huntlog_client::proto::{self, Filter};
use huntlog_client::{
    AppendError, Client, ClientOptions, Delivery, Done, ErasureError, HandlerError, NotDone,
    Producer, SessionOptions, Start, StartAll, Tls, Token, VectorCursor, Warning, Worker,
    WorkerOptions, event, partition_of,
};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

async fn readme(request_id: &str) -> Outcome {
    let client = Client::connect(["127.0.0.1:7650"], ClientOptions::default())?;
    let producer = client.session("game-server-1").await?;
    let attempt = event::clue_attempted("pier", "ada", "bollard", "seven");
    let appended = producer.append(attempt.clone()).await?.await?;
    let _: Option<proto::EventOutcome> = appended.outcome;
    client.append_keyed(request_id, vec![attempt]).await?;
    Ok(())
}

fn options(ca: PathBuf, cert: PathBuf, key: PathBuf, text: &str) -> Outcome<[ClientOptions; 2]> {
    let with_certificate = ClientOptions {
        tls: Some(Tls::from_files(ca.clone(), Some((cert, key)))?),
        ..ClientOptions::default()
    };
    let with_token = ClientOptions {
        tls: Some(Tls::from_files(ca, None)?),
        token: Some(Token::new(text)?),
        follow_leader: false,
        timeout: Duration::from_secs(30),
        answer_timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    Ok([with_certificate, with_token])
}

async fn keys(client: &Client, key: &str, events: Vec<proto::Event>) -> Result<bool, AppendError> {
    let expected: Vec<proto::ExpectedRevision> = Vec::new();
    client
        .append_keyed_expecting(key, events.clone(), expected)
        .await?;
    let appended = client.with_short_keys().append_keyed(key, events).await?;
    Ok(appended.duplicate)
}

async fn partitions(client: &Client, name: &str, events: Vec<proto::Event>) -> Outcome {
    let partition: u32 = client.locate("pier").await?;
    let _: u32 = partition_of("pier", client.partitions().await?);
    let _: u32 = client.layout().await?.total();
    let _: Producer = client.session(name).await?.at(partition).await?;
    let pinned: Producer = client.at(0).session(name).await?;
    let sequence: u64 = pinned.last_sequence() + 1;
    pinned
        .append_at(sequence, events, Vec::new())
        .await?
        .await?;
    let options = SessionOptions {
        open_all_partitions: true,
        ..SessionOptions::default()
    };
    let _: Producer = client.session_with(name, options).await?;
    Ok(())
}

async fn follow(client: &Client, request: proto::ReadRequest, stored: &str) -> Outcome<String> {
    let mut reader = client.read(request).or_earliest();
    let _: Option<proto::CommittedEvent> = reader.next().await?;
    let _: bool = reader.skipped().is_some();
    let mut subscription = client.subscribe(Start::End, Some(Filter::default()));
    let _: proto::CommittedEvent = subscription.next().await?;
    let cursor: VectorCursor = stored.parse()?;
    let mut all = client.subscribe_all(StartAll::Cursor(cursor), None).await?;
    let _: proto::CommittedEvent = all.next().await?;
    let cursor = all.cursor().with_cluster_id(&client.cluster_id().await?);
    Ok(cursor.to_string())
}

async fn select(client: &Client, time: prost_types::Timestamp) -> Outcome {
    let filter = Filter {
        custom_types: vec!["position".to_owned()],
        ..Filter::default()
    };
    let _reader = client.read(proto::ReadRequest {
        filter: Some(filter),
        from_time: Some(time),
        until_time: Some(time),
        last: 10,
        ..Default::default()
    });
    let _subscription = client.subscribe(Start::Time(time), None);
    client.subscribe_all(StartAll::Time(time), None).await?;
    client.subscribe_all(StartAll::Earliest, None).await?;
    let mut reader = client.read_all(proto::ReadAllRequest::default());
    let _: Option<proto::ReadAllResponse> = reader.next_page().await?;
    Ok(())
}

async fn tracks(client: &Client, producer: &Producer) -> Outcome {
    client.track("positions", "pier").await?;
    let track = client.create_track("positions", "pier", 4).await?;
    let fix = event::custom(track.hunt_of("ada"), "ada", "position", "54.18 N, 7.89 E");
    producer.append(fix).await?.await?;
    let filter = Filter {
        hunts: track.hunts().to_vec(),
        ..Filter::default()
    };
    client.subscribe_all(StartAll::End, Some(filter)).await?;
    Ok(())
}

async fn erase(client: &Client, hunt: &str, player: &str) -> Outcome<Vec<String>> {
    client.erase_player(hunt, player).await?;
    match client.delete_hunt(hunt).await {
        Err(ErasureError::Unfinished { left, .. }) => Ok(left),
        _ => Ok(client.shards_of(hunt).await?),
    }
}

async fn work(client: &Client, group: &str) -> Outcome {
    let worker = || -> Worker { client.worker(group, WorkerOptions::default()) };
    let run = worker().run(|delivery| async move { handle(delivery) });
    run.await?;
    worker().run_blocking(handle).await?;
    let warned = worker().on_warning(|_partition: u32, _: Warning<'_>| {});
    let run = warned.run_with_reasons(|_: Delivery| async {
        let (reason, delay) = ("the mail server is down".to_owned(), None);
        Err(HandlerError::Unavailable { reason, delay })
    });
    Ok(run.await?)
}

fn handle(delivery: Delivery) -> Result<Done, NotDone> {
    match delivery.attempt {
        1 => Err(NotDone::retry("not yet")),
        2 => Err(NotDone::Unavailable(None)),
        3 => Err(NotDone::Park("no address".to_owned())),
        _ => Ok(Done::appending([event::custom("pier", "ada", "badge", "")])),
    }
}

async fn past(client: &Client) -> Outcome<proto::GetScoreboardResponse> {
    let timeline = client.timeline("pier").await?;
    let request = proto::GetScoreboardRequest {
        hunt: "pier".to_owned(),
        at: Some(timeline.moment(timeline.first())),
        ..Default::default()
    };
    Ok(client.scoreboard(request).await?)
}
