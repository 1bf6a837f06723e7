//! Makes one call with the Rust library, for the scenarios of `client/python/tests/test_interfaces.py`.
//!
//! The arguments are the endpoints and `read`, `append`, or `follow` with a number of events. The
//! request comes on standard input and the response goes to standard output, both as protobuf. A
//! failure goes to standard error.

use std::error::Error;
use std::io::{Read as _, Write as _};

use huntlog_client::{Client, ClientOptions, Conditions, proto};
use prost::Message as _;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

async fn read(client: &Client, request: &[u8]) -> Result<Vec<u8>> {
    let mut reader = client.read_all(proto::ReadAllRequest::decode(request)?);
    let mut all = proto::ReadAllResponse::default();
    while let Some(page) = reader.next_page().await? {
        all.events.extend(page.events);
        all.cursor = page.cursor;
    }
    Ok(all.encode_to_vec())
}

async fn follow(client: &Client, request: &[u8], count: usize) -> Result<Vec<u8>> {
    let request = proto::SubscribeAllRequest::decode(request)?;
    let mut subscription = client.subscribe_all_with(request).await?;
    let mut all = proto::ReadAllResponse::default();
    while all.events.len() < count {
        all.events.push(subscription.next().await?);
    }
    all.cursor = subscription.cursor().to_string();
    Ok(all.encode_to_vec())
}

async fn append(client: &Client, request: &[u8]) -> Result<Vec<u8>> {
    let batch = proto::Batch::decode(request)?;
    let conditions = Conditions {
        expected: batch.expected_revisions,
        atomic: batch.atomic,
    };
    let appended = client
        .append_keyed_expecting(&batch.idempotency_key, batch.events, conditions)
        .await?;
    let response = proto::AppendResponse {
        duplicate: appended.duplicate,
        outcomes: appended.outcomes.unwrap_or_default(),
        ..Default::default()
    };
    Ok(response.encode_to_vec())
}

async fn run() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [endpoints, call @ ..] = &arguments[..] else {
        return Err("give the endpoints and a call".into());
    };
    let client = Client::connect(endpoints.split(','), ClientOptions::default())?;
    let mut request = Vec::new();
    std::io::stdin().read_to_end(&mut request)?;

    let response = match call {
        [name] if name == "read" => read(&client, &request).await?,
        [name] if name == "append" => append(&client, &request).await?,
        [name, count] if name == "follow" => follow(&client, &request, count.parse()?).await?,
        _ => return Err(format!("there is no call {call:?}").into()),
    };
    Ok(std::io::stdout().write_all(&response)?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::result::Result<(), String> {
    run().await.map_err(|error| error.to_string())
}
