//! `huntctl console` on a real cluster: over plain HTTP, and in a browser.

mod browser;
mod pages;

use std::process::Stdio;

use huntlog_client::{Client, ClientOptions, NotDone, WorkerOptions, event, proto};
use huntlog_jepsen::{Cluster, http_exchange};
use huntlog_tls::issue::valid_for;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::support::{
    LONG_TIMERS, append, assert_contains, clue, hunt_of, huntctl, prepare, start_nodes, succeed,
};

/// Text that would run a script if a page took it for markup, and its escaped form.
const MARKUP: &str = "\"><img src=x onerror=alert(1)>";
const ESCAPED: &str = "&quot;&gt;&lt;img src=x onerror=alert(1)&gt;";

const IDENTITIES: &str = "
[[identity]]
name = 'fan'
roles = ['public']
[[identity]]
name = 'keeper'
roles = ['operator']
";

/// Three nodes with two partitions and TLS. In the hunt `cove`, Ann gives [`MARKUP`] as her answer
/// to `steps`, and then the player with that name solves it. The group `badges` parks that solve.
struct Site {
    cluster: Cluster,
    client: Client,
}

impl Site {
    async fn start() -> Self {
        let mut cluster = prepare(3, 2, LONG_TIMERS);
        let secrets = cluster.secure(IDENTITIES);
        for name in ["fan", "keeper"] {
            secrets.issue(name, &format!("client/{name}"), valid_for(90));
        }
        start_nodes(&mut cluster).await;
        let options = ClientOptions {
            tls: Some(secrets.tls(Some("root"))),
            ..ClientOptions::default()
        };
        let client = Client::connect(cluster.endpoints(), options).expect("addresses");

        let clue = proto::Clue {
            title: MARKUP.to_owned(),
            ..clue("steps", "eight", 5)
        };
        let definition = proto::HuntDefinition {
            title: MARKUP.to_owned(),
            ..hunt_of([clue])
        };
        let at = |seconds, event| proto::Event {
            occurred_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            ..event
        };
        let events = vec![
            event::hunt_created("cove", definition),
            event::hunt_opened("cove"),
            event::player_registered("cove", "ann", "Ann"),
            event::player_registered("cove", "bob", MARKUP),
            event::hunt_started("cove"),
            at(60, event::clue_attempted("cove", "ann", "steps", MARKUP)),
            at(120, event::clue_attempted("cove", "bob", "steps", "eight")),
        ];
        append(&client, events).await;

        let create = "group create badges --hunt cove --effect clue_solved --beginning";
        succeed(command(&cluster, "root", create)).await;
        let options = WorkerOptions {
            name: Some("printer".to_owned()),
            ..WorkerOptions::default()
        };
        let worker = client.worker("badges", options);
        tokio::spawn(worker.run(|_| async { Err(NotDone::Park("<b>out of ink".to_owned())) }));
        Self { cluster, client }
    }
}

/// Returns a huntctl command with the certificate of `identity`.
fn command(cluster: &Cluster, identity: &str, words: &str) -> Command {
    let mut command = huntctl(&cluster.endpoints());
    command.args(cluster.secrets().expect("secured").flags(identity));
    command.args(words.split(' '));
    command
}

struct Console {
    /// The printed URL, and the address and the token in it.
    url: String,
    address: String,
    token: String,
    process: Child,
}

impl Console {
    async fn start(cluster: &Cluster, identity: &str) -> Self {
        Self::spawn(command(cluster, identity, "console --port 0")).await
    }

    async fn spawn(mut command: Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().expect("started");
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        let url = lines.next_line().await.expect("text").expect("an address");
        let parts = url.trim_start_matches("http://").split_once("/?token=");
        let (address, token) = parts.expect(&url);
        Self {
            address: address.to_owned(),
            token: token.to_owned(),
            url,
            process,
        }
    }

    /// Sends a request with exactly these lines, and returns the whole response.
    async fn send(&self, lines: &str) -> String {
        let stream = TcpStream::connect(&self.address).await.expect("it listens");
        http_exchange(stream, lines).await.expect("a response")
    }

    /// Returns the header lines of a browser that has the cookie.
    fn headers(&self) -> String {
        let Self { address, token, .. } = self;
        let port = address.rsplit(':').next().expect("a port");
        format!("Host: {address}\r\nCookie: other=é; huntlog-console-{port}={token}")
    }

    async fn get(&self, path: &str) -> String {
        let headers = self.headers();
        self.send(&format!("GET {path} HTTP/1.1\r\n{headers}"))
            .await
    }
}

#[tokio::test]
async fn another_listen_address_gives_a_warning_and_keeps_the_checks() {
    let mut cluster = prepare(1, 1, LONG_TIMERS);
    start_nodes(&mut cluster).await;
    let mut command = huntctl(&cluster.endpoints());
    command.args(["console", "--listen", "127.0.0.2:0"]);
    command.stderr(Stdio::piped());
    let mut console = Console::spawn(command).await;
    let mut errors = BufReader::new(console.process.stderr.take().expect("piped")).lines();
    let warning = errors.next_line().await.expect("text").expect("a line");
    assert_contains!(warning, "warning: the console listens on 127.0.0.2:");

    // A published port takes requests for the printed address to the one that listens.
    let published = console.headers();
    console.address = console.address.replace("127.0.0.1", "127.0.0.2");
    for (headers, status) in [
        (published, "HTTP/1.1 200"),
        ("Host: localhost:7640".to_owned(), "HTTP/1.1 401"),
        (console.headers(), "HTTP/1.1 421"),
    ] {
        let request = format!("GET /hunts HTTP/1.1\r\n{headers}");
        let response = console.send(&request).await;
        assert!(response.starts_with(status), "{response}");
    }
}

/// Starts a console for a cluster without TLS, and returns one of its pages.
pub(crate) async fn page(endpoints: &[String], path: &str) -> String {
    let mut command = huntctl(endpoints);
    command.args(["console", "--port", "0"]);
    Console::spawn(command).await.get(path).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all console"]
async fn a_silent_connection_is_closed() {
    let site = Site::start().await;
    let console = Console::start(&site.cluster, "root").await;
    let mut silent = TcpStream::connect(&console.address)
        .await
        .expect("connected");
    let mut nowhere = tokio::io::sink();
    let closed = tokio::io::copy(&mut silent, &mut nowhere);
    let closed = tokio::time::timeout(std::time::Duration::from_secs(60), closed).await;
    closed.expect("in time").expect("without an error");
}
