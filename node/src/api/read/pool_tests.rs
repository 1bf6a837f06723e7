//! I45: reads wait for the read pool, and nothing else does.

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::*;
use crate::consumer::may_have_events;
use crate::server::tests::plant_named_bug;

/// An HTTP/1 connection.
struct Http(BufReader<TcpStream>);

impl Http {
    async fn connect(cluster: &Cluster) -> Self {
        let address = cluster.endpoint.uri().authority().expect("an address");
        Self(BufReader::new(
            TcpStream::connect(address.as_str())
                .await
                .expect("it listens"),
        ))
    }

    /// Returns the response through its first line with JSON.
    async fn send(&mut self, request: &str, body: &str) -> String {
        let text = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Idempotency-Key: k\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.write_all(text.as_bytes()).await.expect("sent");
        self.read_json().await
    }

    async fn read_json(&mut self) -> String {
        let mut text = String::new();
        while !text.contains('{') {
            assert!(
                self.0.read_line(&mut text).await.expect("read") > 0,
                "{text}"
            );
        }
        text
    }
}

impl Cluster {
    /// Blocks the read pool's only thread until the result is dropped.
    async fn block_read_pool(&self) -> impl Sized + use<> {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let task = self.context.read_pool().threads.spawn(async move {
            begin.send(std::thread::current()).expect("the test waits");
            released.recv().expect_err("nothing is sent");
        });
        let thread = begun.await.expect("it runs");
        assert_eq!(
            thread.name(),
            Some("read-pool"),
            "I45: reads have no thread of their own"
        );
        (release, task)
    }

    async fn scoreboard(&self) -> Result<(), Status> {
        let request = v1::GetScoreboardRequest {
            hunt: "h".to_owned(),
            ..Default::default()
        };
        self.hunts().get_scoreboard(request).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_go_on_while_every_kind_of_read_waits_for_the_pool() {
    plant_named_bug();
    let cluster = Cluster::of(Nodes::start(1).await);
    let epoch = cluster.with_hunt().await;
    let mut reused = Http::connect(&cluster).await;
    let mut stream = Http::connect(&cluster).await;
    let mut page = Http::connect(&cluster).await;
    assert!(reused.send("GET /v1/hunts/h", "").await.contains("200 OK"));
    let first = stream.send("GET /v1/events/stream?from=earliest", "").await;
    assert!(first.contains("event: position"));
    assert!(stream.read_json().await.contains("hunt_created"));
    let from_start = subscription(v1::subscribe_request::Start::FromOffset(0));

    let blocked = cluster.block_read_pool().await;
    let all = huntlog_machine::committed::Filter::default();
    let mut reads: [(&str, LocalBoxFuture<'_, bool>); 7] = [
        (
            "query",
            cluster.scoreboard().map(|read| read.is_ok()).boxed_local(),
        ),
        (
            "scan",
            cluster
                .read(from_offset(0))
                .map(|read| read.is_ok())
                .boxed_local(),
        ),
        (
            "subscription",
            async { cluster.events().subscribe(from_start).await.is_ok() }.boxed_local(),
        ),
        (
            "backup",
            async {
                cluster
                    .admin()
                    .read_log(v1::ReadLogRequest::default())
                    .await
                    .is_ok()
            }
            .boxed_local(),
        ),
        (
            "group's read",
            may_have_events(&cluster.context, &cluster.partition, &all, 1).boxed_local(),
        ),
        (
            "page",
            page.send("GET /v1/hunts/h/scoreboard", "")
                .map(|text| text.contains("200 OK"))
                .boxed_local(),
        ),
        (
            "open stream",
            stream
                .read_json()
                .map(|text| text.contains("position"))
                .boxed_local(),
        ),
    ];
    let appends = async {
        for sequence in 2..20 {
            let appended = cluster.append(batch(epoch, sequence, vec![custom("h", "", 1)]));
            appended.await.expect("applied");
            for (kind, read) in &mut reads {
                assert!(
                    read.now_or_never().is_none(),
                    "I45: the {kind} ran outside the pool"
                );
            }
        }
        let text = "x".repeat(2 * limits::HTTP_SMALL_BYTES_MAX);
        let large = format!(r#"{{"hunt":"h","custom":{{"type":"t","text":"{text}"}}}}"#);
        assert!(
            reused
                .send("POST /v1/events", &large)
                .await
                .contains("accepted")
        );
    };
    let appended = tokio::time::timeout(Duration::from_secs(60), appends).await;
    appended.expect("I45: an append waits for the read pool");
    drop(blocked);
    assert_eq!(join_all(reads.map(|(_, read)| read)).await, [true; 7]);
}

#[tokio::test]
async fn a_full_queue_refuses_reads_with_a_delay_and_takes_appends() {
    let cluster = Cluster::start().await;
    let budgets = cluster.context.budgets();
    let queued: Vec<_> = std::iter::from_fn(|| budgets.queue_for_read_pool().ok()).collect();
    assert_eq!(budgets.queued_reads(), limits::READS_QUEUED_MAX);
    cluster.with_hunt().await;

    let status = cluster.scoreboard().await.expect_err("the queue is full");
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.get_details_retry_info().is_some());
    let refused = Http::connect(&cluster)
        .await
        .send("GET /v1/hunts/h", "")
        .await;
    assert!(
        refused.contains(" 429 ") && refused.contains("retry-after"),
        "{refused}"
    );
    drop(queued);
    cluster.scoreboard().await.expect("there is room again");
}

#[tokio::test]
async fn queries_and_lookups_pass_scans_that_hold_every_turn_and_stream() {
    let cluster = Cluster::start().await;
    cluster.with_hunt().await;
    let (pool, budgets) = (cluster.context.read_pool(), cluster.context.budgets());
    let mut held = vec![pool.take_turn().await, pool.take_turn().await];
    let deadline = tokio::time::Instant::now() + limits::REQUEST_DEADLINE_MAX;
    for _ in 0..limits::SCANS_MAX {
        held.push(budgets.reserve_read(false, deadline).await.expect("room"));
    }
    let lookup = v1::ReadRequest {
        filter: Some(v1::Filter {
            players: vec!["p".to_owned()],
            types: vec![v1::EventType::ClueAttempted.into()],
            ..Default::default()
        }),
        ..from_offset(0)
    };
    let short_reads = async {
        while budgets.queued_reads() == 0 {
            tokio::task::yield_now().await;
        }
        cluster.scoreboard().await.expect("served");
        cluster.read(lookup).await.expect("served");
        assert_eq!(budgets.queued_reads(), 1);
        drop(held);
    };
    let (scan, ()) = tokio::join!(cluster.read(from_offset(0)), short_reads);
    assert_eq!(scan.expect("it has waited")[0].events.len(), 1);
}
