//! The receivers and the browsers of `scripts/measure/notifier`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use http_body_util::BodyExt as _;
use huntlog_util::time::wall_ns;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

#[derive(Parser)]
enum Command {
    /// Accept webhooks at any path. GET /report returns the figures since the last report.
    /// Requests to /last hang from GET /hang until GET /resume, and have no part in the latencies.
    Sink { address: String },
    /// Read a stream of events over many connections, and print the fewest that any has received.
    Browsers {
        address: String,
        path: String,
        count: usize,
        seconds: u64,
    },
}

#[derive(Default)]
struct Sink {
    is_hanging: bool,
    arrivals: Vec<Instant>,
    latencies_ms: Vec<f64>,
}

impl Sink {
    fn report(&mut self) -> String {
        let arrivals = std::mem::take(&mut self.arrivals);
        let mut latencies = std::mem::take(&mut self.latencies_ms);
        latencies.sort_by(f64::total_cmp);
        let percentile = |percent: usize| latencies.get(latencies.len() * percent / 100);
        let span = arrivals.first().zip(arrivals.last());
        let rate = span.map(|(first, last)| arrivals.len() as f64 / (*last - *first).as_secs_f64());
        json!({"rate": rate, "p50": percentile(50), "p99": percentile(99)}).to_string()
    }
}

async fn receive(sink: &Mutex<Sink>, request: Request<Incoming>) -> Option<String> {
    let (head, body) = request.into_parts();
    body.collect().await.ok()?;
    let mut sink = sink.lock();
    match head.uri.path() {
        "/report" => return Some(sink.report()),
        path @ ("/hang" | "/resume") => sink.is_hanging = path == "/hang",
        "/last" if sink.is_hanging => return None,
        "/last" => sink.arrivals.push(Instant::now()),
        _ => {
            sink.arrivals.push(Instant::now());
            // An event's id ends with the log's time of its entry, in milliseconds.
            let id = head.headers.get("webhook-id")?.to_str().ok()?;
            let logged_ms = id.rsplit('-').next().and_then(|it| it.parse::<f64>().ok());
            (sink.latencies_ms).extend(logged_ms.map(|it| wall_ns() as f64 / 1e6 - it));
        }
    }
    Some(String::new())
}

async fn run_sink(address: &str) -> std::io::Result<()> {
    let (listener, sink) = (
        TcpListener::bind(address).await?,
        Arc::<Mutex<Sink>>::default(),
    );
    loop {
        let (stream, sink) = (TokioIo::new(listener.accept().await?.0), sink.clone());
        let service = service_fn(move |request| {
            let sink = sink.clone();
            async move {
                match receive(&sink, request).await {
                    Some(body) => Ok::<_, Infallible>(Response::new(body)),
                    None => std::future::pending().await,
                }
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(stream, service));
    }
}

/// Returns the number of events that one connection receives.
async fn browse(address: String, path: String, time: Duration) -> std::io::Result<usize> {
    let mut stream = TcpStream::connect(&address).await?;
    (stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes()))
        .await?;
    let (end, mut buffer, mut events) = (tokio::time::Instant::now() + time, vec![0; 32 << 10], 0);
    while let Ok(read) = tokio::time::timeout_at(end, stream.read(&mut buffer)).await {
        match read? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            // An event ends a chunk with a blank line.
            length => events += usize::from(buffer[..length].ends_with(b"\n\n\r\n")),
        }
    }
    Ok(events)
}

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "the figure is the program's result")]
async fn main() -> std::io::Result<()> {
    match Command::parse() {
        Command::Sink { address } => run_sink(&address).await,
        Command::Browsers {
            address,
            path,
            count,
            seconds,
        } => {
            let browse = |_| browse(address.clone(), path.clone(), Duration::from_secs(seconds));
            let received = JoinSet::from_iter((0..count).map(browse)).join_all().await;
            let received = received.into_iter().collect::<Result<Vec<_>, _>>()?;
            println!("{}", received.iter().min().unwrap_or(&0));
            Ok(())
        }
    }
}
