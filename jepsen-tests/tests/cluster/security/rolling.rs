//! TLS is turned on and off, and certificates are rotated, while no append fails.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use huntlog_client::{Client, ClientOptions, Producer, Tls, event};
use huntlog_jepsen::{Cluster, Secrets};
use huntlog_tls::issue::valid_for;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::connections::{open_subscription, reload_sound_files, wait_for_end, wait_for_renewal};
use super::secure_cluster;
use crate::support::{
    Acknowledged, HUNT, append_batch, check_all_nodes, end_offset, get, no_node_panicked,
    offsets_of, open_hunt, until,
};

const SESSIONS: usize = 4;
const BATCHES_PER_SECOND: u16 = 20;

/// The size of a load.
#[derive(Clone, Copy)]
struct Pace {
    events_per_second: usize,
    /// The batches that are acknowledged between two steps of a test.
    batches_per_step: usize,
}

const LIGHT: Pace = Pace {
    events_per_second: 160,
    batches_per_step: 8,
};
const HEAVY: Pace = Pace {
    events_per_second: 20_000,
    batches_per_step: 160,
};

#[derive(Default)]
struct Tally {
    acknowledged: Acknowledged,
    longest_stall: Duration,
    /// The number of the client whose sessions append. The sessions of earlier clients stop.
    turn: u32,
}

/// Sessions that append at a fixed rate. A failed append fails the test.
struct PacedLoad {
    pace: Pace,
    tally: watch::Sender<Tally>,
    sessions: JoinSet<()>,
    first_offset: u64,
    began: Instant,
}

fn long_timeout_client(cluster: &Cluster, tls: Option<Tls>) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_secs(60),
        tls,
        ..ClientOptions::default()
    };
    Client::connect(cluster.endpoints(), options).expect("addresses")
}

async fn append_paced(producer: Producer, pace: Pace, turn: u32, tally: watch::Sender<Tally>) {
    let events = pace.events_per_second / SESSIONS / usize::from(BATCHES_PER_SECOND);
    let batch = vec![event::custom(HUNT, "", "position", vec![7; 64]); events];
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / u32::from(BATCHES_PER_SECOND));
    while tally.borrow().turn == turn {
        ticks.tick().await;
        let sent = Instant::now();
        let appended = append_batch(&producer, batch.clone()).await;
        let key = (producer.session().to_owned(), appended.sequence);
        tally.send_modify(|tally| {
            tally.longest_stall = tally.longest_stall.max(sent.elapsed());
            tally.acknowledged.insert(key, offsets_of(&appended));
        });
    }
}

impl PacedLoad {
    async fn start(cluster: &Cluster, client: &Client, pace: Pace) -> Self {
        open_hunt(client).await;
        let mut load = Self {
            pace,
            tally: watch::Sender::default(),
            sessions: JoinSet::new(),
            first_offset: end_offset(cluster).await,
            began: Instant::now(),
        };
        load.move_to_client(client).await;
        load
    }

    async fn stop_sessions(&mut self) {
        self.tally.send_modify(|tally| tally.turn += 1);
        std::mem::take(&mut self.sessions).join_all().await;
    }

    async fn move_to_client(&mut self, client: &Client) {
        self.stop_sessions().await;
        let turn = self.tally.borrow().turn;
        for number in 0..SESSIONS {
            let producer = client
                .session(&format!("server-{turn}-{number}"))
                .await
                .expect("a session");
            self.sessions
                .spawn(append_paced(producer, self.pace, turn, self.tally.clone()));
        }
    }

    async fn wait_for_batches(&self, cluster: &Cluster) {
        let count = || self.tally.borrow().acknowledged.len();
        let wanted = count() + self.pace.batches_per_step;
        let reached = async || (count() >= wanted).then_some(());
        until(cluster, "further batches", reached).await;
    }

    /// Stops, and checks that every node has the acknowledged events and no others.
    async fn check_events(mut self, cluster: &Cluster) {
        self.stop_sessions().await;
        let tally = self.tally.send_replace(Tally::default());
        let events = tally.acknowledged.values().flatten().count() as u64;
        let rate = events as f64 / self.began.elapsed().as_secs_f64();
        let stall_ms = tally.longest_stall.as_millis();
        #[expect(clippy::print_stderr, reason = "speed is reported, and never asserted")]
        {
            eprintln!("{events} events at {rate:.0} a second; longest stall {stall_ms} ms");
        }
        check_all_nodes(cluster, &tally.acknowledged).await;
        assert_eq!(end_offset(cluster).await, self.first_offset + events);
        no_node_panicked(cluster);
    }
}

/// Restarts one node after the other in `mode`.
async fn roll_to_mode(cluster: &mut Cluster, load: &PacedLoad, mode: &str) {
    for id in 1..=3 {
        let node = cluster.node(id);
        let admin = node.spec().admin_address();
        let stopped = node.stop().await.expect("stopped");
        assert!(stopped.is_some_and(|it| it.success()), "{}", node.log());
        node.start_with(&[("HUNTLOG_TLS__MODE", mode)])
            .expect("started");
        cluster.wait_ready().await.expect("it is back");
        load.wait_for_batches(cluster).await;
        let ready = get(&admin, "/readyz").await;
        assert_eq!(
            ready.contains("tls_permissive"),
            mode == "permissive",
            "{ready}"
        );
    }
}

/// The commands on the operators' TLS page cover the same steps without load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "20,000 events a second need release nodes"]
async fn tls_is_turned_on_and_off_under_heavy_load() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let mut client = long_timeout_client(&cluster, None);
    let mut load = PacedLoad::start(&cluster, &client, HEAVY).await;
    let local = "[[identity]]\nname = 'local'\nroles = ['producer', 'reader', 'operator']\n\
                 lifecycle = true\nanswers = true\n";
    let tls = Some(cluster.secure(local).tls(Some("root")));
    for (mode, old, new, refusal) in [
        ("required", None, tls.clone(), "requires TLS"),
        ("off", tls, None, "speaks no TLS"),
    ] {
        roll_to_mode(&mut cluster, &load, "permissive").await;
        let next = long_timeout_client(&cluster, new);
        load.move_to_client(&next).await;
        client = next;
        roll_to_mode(&mut cluster, &load, mode).await;
        client.status().await.expect("served");
        let error = long_timeout_client(&cluster, old)
            .status()
            .await
            .expect_err("left behind");
        assert!(error.to_string().contains(refusal), "{error}");
    }
    load.check_events(&cluster).await;
}

/// Replaces a file atomically, since nodes and clients can read it at any time.
fn replace_file(file: &Path, content: &[u8]) {
    let next = file.with_extension("next");
    fs::write(&next, content).expect("written");
    fs::rename(next, file).expect("renamed");
}

async fn rotate_leaves_and_ca(pace: Pace) {
    let (cluster, secrets) = secure_cluster(3, "").await;
    let specs = Vec::from_iter(cluster.nodes().iter().map(|node| node.spec()));
    let client = long_timeout_client(&cluster, Some(secrets.tls(Some("root"))));
    let load = PacedLoad::start(&cluster, &client, pace).await;
    let read = |owner: &Secrets, name| fs::read(owner.file(name)).expect("readable");
    let renew_leaves = async |issuer: &Secrets| {
        for spec in &specs {
            issuer.certify_node(spec, valid_for(90));
            reload_sound_files(spec, &secrets).await;
            wait_for_renewal(&cluster, spec, &secrets).await;
            load.wait_for_batches(&cluster).await;
        }
    };
    let trust_bundle = async |bundle: &[u8]| {
        replace_file(&secrets.file("ca.pem"), bundle);
        for spec in &specs {
            replace_file(&spec.dir.join("ca.pem"), bundle);
            reload_sound_files(spec, &secrets).await;
            load.wait_for_batches(&cluster).await;
        }
    };
    renew_leaves(&secrets).await;

    // Everybody trusts both CAs, and then gets a certificate of the new one.
    let new = Secrets::generate(&cluster.dir().join("new"));
    trust_bundle(&[read(&secrets, "ca.pem"), read(&new, "ca.pem")].concat()).await;
    renew_leaves(&new).await;
    let old_root = secrets.connector(Some("root"));
    for name in ["root.key", "root.pem"] {
        replace_file(&secrets.file(name), &read(&new, name));
    }

    // Dropping the old CA closes the connections of the peers and of the load. The end of a
    // subscription shows when a node has closed them.
    let mut endings = JoinSet::new();
    for spec in &specs {
        let subscription = open_subscription(spec, old_root.clone(), None).await;
        endings.spawn(wait_for_end(subscription, "its CA is dropped"));
    }
    trust_bundle(&read(&new, "ca.pem")).await;
    endings.join_all().await;
    load.wait_for_batches(&cluster).await;
    load.check_events(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaves_and_ca_are_rotated_without_a_restart() {
    rotate_leaves_and_ca(LIGHT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "20,000 events a second need release nodes"]
async fn leaves_and_ca_are_rotated_under_heavy_load() {
    rotate_leaves_and_ca(HEAVY).await;
}
