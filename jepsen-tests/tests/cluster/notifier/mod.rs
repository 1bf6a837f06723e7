//! `huntlog-notifier` on real nodes, with the sink of `python/sink.py`.

mod chats;
mod deliveries;
mod failures;
mod names;
mod pacing;
mod released;
mod scoreboard;
mod sink;
mod upgrade;

use std::fs::{self, File};
use std::process::Stdio;

use huntlog_client::proto::{self, Clue, HuntDefinition};
use huntlog_client::{Client, ClientOptions, event};
use huntlog_jepsen::{Cluster, binary};
use huntlog_tls::issue::valid_for;
use rustix::process::Signal;
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::support::{
    Answer, LONG_TIMERS, append_batch, assert_contains, clue, hunt_of, offsets_of, prepare, run,
    send_signal, start_nodes, try_get, until_within,
};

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
    /// The notifier's program.
    program: std::path::PathBuf,
}

impl Stage {
    async fn start(nodes: u64, partitions: u32, is_secure: bool) -> Self {
        Self::start_on(prepare(nodes, partitions, LONG_TIMERS), is_secure).await
    }

    async fn start_on(mut cluster: Cluster, is_secure: bool) -> Self {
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
        start_nodes(&mut cluster).await;
        let stage = Self {
            client: Client::connect(cluster.endpoints(), options).expect("addresses"),
            ip: cluster.nodes()[0].spec().ip.clone(),
            program: binary("huntlog-notifier").expect("it is built"),
            cluster,
        };
        let titled = |id: &str, title: &str| Clue {
            title: title.to_owned(),
            ..clue(id, "seven", 5)
        };
        let definition = HuntDefinition {
            title: "Harbour".to_owned(),
            ..hunt_of([titled("a", "The Pier"), titled("b", "")])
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
        offsets_of(&append_batch(&producer, Vec::from_iter(events)).await);
    }

    async fn huntctl(&self, words: &str) -> Value {
        run(&self.cluster, words).await.done()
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
        let mut command = Command::new(&self.program);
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
        let answer = Answer::of(&mut self.command(PORT, words)).await;
        let output = answer.text();
        assert_eq!(answer.status, status, "{output}");
        assert_contains!(output, text);
        output
    }

    async fn group(&self, endpoint: &str) -> String {
        let (output, start) = (
            self.expect("check", 0, "ok").await,
            format!("notify-{endpoint}-"),
        );
        let mut words = output.split_whitespace();
        words
            .find(|it| it.starts_with(&start))
            .expect(&output)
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
        until_within(&self.cluster, limit, what, condition).await
    }

    /// Waits until a page of the notifier's admin port has `text`.
    async fn shows(&self, notifier: &Notifier, path: &str, text: &str) -> String {
        let page = async || {
            try_get(&notifier.admin, path)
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
        send_signal(self.process.id(), signal);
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
