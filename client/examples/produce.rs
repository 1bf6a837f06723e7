//! A game server's producer: creates a hunt, and submits what its players do.
//! Run against a local cluster: `cargo run -p huntlog-client --example produce`.
#![allow(clippy::print_stdout)]

use huntlog_client::proto::{Clue, HuntDefinition};
use huntlog_client::{AppendError, Client, ClientOptions, event};

const HUNT: &str = "harbour-walk";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(["127.0.0.1:7650"], ClientOptions::default())?;
    // Only this server uses this session name. Reopening the session after a crash fences the
    // old process, and reports the last batch that was applied.
    let producer = client.session("game-server-1").await?;
    // Each partition counts its own batches. Without `at`, a producer routes them by hunt.
    let producer = producer.at(client.locate(HUNT).await?).await?;
    println!("batches applied so far: {}", producer.last_sequence());
    let lighthouse = Clue {
        id: "lighthouse".into(),
        answers: vec!["Fresnel".into()],
        points: 10,
        ..Default::default()
    };
    let definition = HuntDefinition {
        title: "A walk along the harbour".into(),
        clues: vec![lighthouse],
        ..Default::default()
    };
    // The batch is atomic, and is applied only if the hunt does not exist yet.
    let created = producer
        .append_batch_expecting(
            vec![
                event::hunt_created(HUNT, definition),
                event::hunt_opened(HUNT),
                event::player_registered(HUNT, "ada", "Ada"),
                event::hunt_started(HUNT),
            ],
            vec![event::expect_no_event(HUNT)],
        )
        .await?
        .await;
    match created {
        Ok(_) => println!("created {HUNT}"),
        Err(AppendError::NotApplied { cause }) => println!("not created: {cause}"),
        Err(unknown) => return Err(unknown.into()),
    }

    // `append` waits only while the client's buffer is full; the ticket waits for the
    // outcome.
    let mut tickets = Vec::new();
    for answer in ["Eddystone", "fresnel"] {
        let attempt = event::clue_attempted(HUNT, "ada", "lighthouse", answer);
        tickets.push((answer, producer.append(attempt).await?));
    }
    for (answer, ticket) in tickets {
        let appended = ticket.await?;
        let offset = appended.offset();
        println!("{answer}: offset {offset:?}, {:?}", appended.outcome);
    }
    Ok(producer.close().await?)
}
