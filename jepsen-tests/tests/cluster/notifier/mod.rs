//! `huntlog-notifier` on real nodes, with the sink of `python/sink.py`.

mod deliveries;
mod failures;
mod scoreboard;
mod sink;

use std::fs::{self, File};
use std::process::{Output, Stdio};

use huntlog_client::proto::{self, Clue, HuntDefinition};
use huntlog_client::{Client, ClientOptions, event};
use huntlog_jepsen::{Cluster, binary};
use huntlog_tls::issue::valid_for;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::members::Answer;
use crate::monitoring::CALM;
use crate::support::huntctl;

const IDENTITIES: &str = "
[[identity]]
name = 'worker'
roles = ['producer', 'reader']
answers = true
sessions = ['group/notify-*']
[[identity]]
name = 'public'
roles = ['public']
";

/// A cluster with the running hunts `pier` and `the reef`, and a client with every right.
struct Stage {
    cluster: Cluster,
    client: Client,
    ip: String,
}

impl Stage {
    async fn start(nodes: u64, partitions: u32, is_secure: bool) -> Self {
        let cluster = Cluster::prepare(nodes, CALM).and_then(|it| it.with_partitions(partitions));
        let mut cluster = cluster.expect("files");
        let mut options = ClientOptions {
            timeout: std::time::Duration::from_mins(2),
            ..ClientOptions::default()
        };
        if is_secure {
            let secrets = cluster.secure(IDENTITIES);
            for name in ["worker", "public"] {
                secrets.issue(name, &format!("client/{name}"), valid_for(90));
            }
            options.tls = Some(secrets.tls(Some("root")));
        }
        cluster.start_all().expect("started");
        cluster.wait_ready().await.expect("ready");
        let stage = Self {
            client: Client::connect(cluster.endpoints(), options).expect("addresses"),
            ip: cluster.nodes()[0].spec().ip.clone(),
            cluster,
        };
        let clue = |id: &str, title: &str| Clue {
            id: id.to_owned(),
            title: title.to_owned(),
            answers: vec!["seven".to_owned()],
            points: 5,
            ..Clue::default()
        };
        let definition = HuntDefinition {
            title: "Harbour".to_owned(),
            clues: vec![clue("a", "The Pier"), clue("b", "")],
            ..HuntDefinition::default()
        };
        for hunt in ["pier", "the reef"] {
            let created = event::hunt_created(hunt, definition.clone());
            stage.append([created, event::hunt_started(hunt)]).await;
        }
        stage
    }

    /// Appends events of one hunt, which all have to be accepted.
    async fn append(&self, events: impl IntoIterator<Item = proto::Event>) {
        let session = format!("game-{}", rand::random::<u64>());
        let producer = self.client.session(&session).await.expect("opened");
        let ticket = producer.append_batch(Vec::from_iter(events)).await;
        let appended = ticket.expect("queued").await.expect("appended");
        assert!(
            !format!("{appended:?}").contains("Rejected"),
            "{appended:?}"
        );
    }

    async fn huntctl(&self, words: &str) -> Value {
        let mut command = huntctl(&self.cluster.endpoints());
        command.args(
            self.cluster
                .secrets()
                .iter()
                .flat_map(|it| it.flags("root")),
        );
        command.args(["-o", "json"]).args(words.split(' '));
        Answer::from(command.output().await.expect("it starts")).done()
    }

    /// Returns the keys of a table for the identity `name`, if the cluster has identities.
    fn identity(&self, name: &str) -> String {
        let keys = format!("tls_cert = 'secrets/{name}.pem'\ntls_key = 'secrets/{name}.key'");
        self.cluster.secrets().map_or(String::new(), |_| keys)
    }

    /// Writes the file of the instance whose admin port is `port`.
    fn configure(&self, port: u16, tables: &str) {
        let ca = self
            .cluster
            .secrets()
            .map_or("", |_| "tls_ca = 'secrets/ca.pem'");
        let (nodes, identity, ip) = (self.cluster.endpoints(), self.identity("worker"), &self.ip);
        let text = format!(
            "[cluster]\nnodes = {nodes:?}\n{ca}\n{identity}\n[admin]\nlisten = '{ip}:{port}'\n{tables}"
        );
        fs::write(self.cluster.dir().join(format!("{port}.toml")), text).expect("written");
    }

    fn command(&self, port: u16, words: &str) -> Command {
        let mut command = Command::new(binary("huntlog-notifier").expect("it is built"));
        command
            .args(words.split(' '))
            .arg(format!("--config={port}.toml"));
        command
            .current_dir(self.cluster.dir())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Runs a command with the file of the instance [`PORT`], and expects this status and text.
    async fn expect(&self, words: &str, status: i32, text: &str) -> String {
        let output = self.command(PORT, words).output().await;
        let Output { stdout, stderr, .. } = output.as_ref().expect("it starts");
        let said = String::from_utf8_lossy(&[&stdout[..], stderr].concat()).into_owned();
        assert_eq!(
            output.expect("it starts").status.code(),
            Some(status),
            "{said}"
        );
        assert!(said.contains(text), "{said}");
        said
    }

    /// Returns the name of an endpoint's group.
    async fn group(&self, endpoint: &str) -> String {
        let (said, start) = (
            self.expect("check", 0, "ok").await,
            format!("notify-{endpoint}-"),
        );
        let mut words = said.split_whitespace();
        words
            .find(|it| it.starts_with(&start))
            .expect(&said)
            .to_owned()
    }

    fn run(&self, port: u16) -> Notifier {
        let log = self.cluster.dir().join(format!("{port}.log"));
        let file = File::options().create(true).append(true).open(&log);
        let process = self
            .command(port, "run")
            .stderr(file.expect("made"))
            .spawn();
        Notifier {
            process: process.expect("it starts"),
            admin: format!("{}:{port}", self.ip),
            log,
        }
    }

    async fn until<T>(&self, what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
        let limit = std::time::Duration::from_secs(90);
        let met = self.cluster.wait_within(limit, what, condition).await;
        met.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits until a page of the notifier's admin port has `text`.
    async fn shows(&self, notifier: &Notifier, path: &str, text: &str) -> String {
        let page = async || {
            get(&notifier.admin, path)
                .await
                .filter(|it| it.contains(text))
        };
        self.until(&format!("{text} in {path}"), page).await
    }
}

/// The admin port of the first instance.
const PORT: u16 = 7700;

struct Notifier {
    process: Child,
    admin: String,
    log: std::path::PathBuf,
}

impl Notifier {
    fn signal(&self, signal: Signal) {
        let id = self.process.id().expect("it runs").cast_signed();
        kill_process(Pid::from_raw(id).expect("positive"), signal).expect("our child");
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("readable")
    }
}

impl Drop for Notifier {
    #[expect(clippy::print_stdout, reason = "a test that fails shows the log")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log());
        }
    }
}

/// Returns the whole response to a GET, if anything listens.
async fn get(address: &str, path: &str) -> Option<String> {
    let stream = TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}");
    huntlog_jepsen::http_exchange(stream, &request).await.ok()
}
