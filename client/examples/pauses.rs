//! The callers of `scripts/measure/failover`. Each kind of call has a client of its own, and prints its name
//! after each result. The arguments are a new hunt's id and the endpoints, the leader first.
#![allow(clippy::print_stdout)]

use std::process::Command;
use std::time::Duration;

use huntlog_client::proto::log_position::Position;
use huntlog_client::{Client, ClientOptions, Delivery, Done, Start, WorkerOptions, event, proto};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

async fn repeat<T>(kind: &str, mut call: impl AsyncFnMut() -> Outcome<T>) -> Outcome {
    loop {
        call().await?;
        println!("{kind}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn run(program: &str, arguments: &str) -> Outcome {
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{program}: {output:?}").into()),
    }
}

async fn create_hunt_and_group(client: &Client, name: &str) -> Outcome {
    let clue = proto::Clue {
        id: "a".into(),
        answers: vec!["b".into()],
        ..Default::default()
    };
    let definition = proto::HuntDefinition {
        clues: vec![clue],
        ..Default::default()
    };
    let created = event::hunt_created(name, definition);
    client.append_keyed(name, vec![created]).await?;
    let position = Some(Position::End(()));
    let group = proto::CreateGroupRequest {
        group: name.to_owned(),
        policy: Some(proto::GroupPolicy::default()),
        start: Some(proto::LogPosition { position }),
        ..Default::default()
    };
    client.create_group(group).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let Some((hunt, endpoints @ [_, follower, ..])) = arguments.split_first() else {
        return Err("usage: pauses HUNT LEADER FOLLOWER...".into());
    };
    let connect = || Client::connect(endpoints, ClientOptions::default());
    create_hunt_and_group(&connect()?, hunt).await?;
    let note = || vec![event::custom(hunt, "", "note", "")];
    let key = || rand::random::<u64>().to_string();
    let request = proto::GetScoreboardRequest {
        hunt: hunt.clone(),
        ..Default::default()
    };

    let (producer, keyed, reader) = (connect()?.session(hunt).await?, connect()?, connect()?);
    let mut subscription = connect()?.subscribe(Start::End, None);
    let worker = connect()?.worker(hunt, WorkerOptions::default());
    let work = worker.run(async |_: Delivery| {
        println!("worker");
        Ok(Done::default())
    });
    let follow = async {
        while let Ok(events) = subscription.next_page().await {
            if !events.is_empty() {
                println!("subscription");
            }
        }
        Outcome::<()>::Err("the subscription has failed".into())
    };
    let post = async || {
        let body = format!(r#"[{{"hunt":"{hunt}","custom":{{"type":"note"}}}}]"#);
        let options = format!(
            "-sS --fail --retry 3 --noproxy * -H Idempotency-Key:{}",
            key()
        );
        run(
            "curl",
            &format!("{options} --json {body} http://{follower}/v1/events"),
        )
        .await
    };
    let show = format!("--endpoints {} hunt get {hunt}", endpoints.join(","));
    let append = async || Ok(producer.append_batch(note()).await?.await?);
    let append_keyed = async |client: &Client| Ok(client.append_keyed(&key(), note()).await?);
    let read = async || Ok(reader.scoreboard(request.clone()).await?);
    tokio::try_join!(
        repeat("session", append),
        repeat("key", async || append_keyed(&keyed).await),
        repeat("read", read),
        repeat("first-call", async || append_keyed(&connect()?).await),
        repeat("huntctl", async || run("huntctl", &show).await),
        repeat("http", post),
        async { Ok(work.await?) },
        follow,
    )?;
    Ok(())
}
