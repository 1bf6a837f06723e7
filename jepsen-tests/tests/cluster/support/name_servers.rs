//! Name servers that can be silenced, for the system's resolver in namespaces of the test's own.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use huntlog_jepsen::Cluster;
use huntlog_jepsen::run::Plan;
use parking_lot::Mutex;
use rustix::thread::{UnshareFlags, unshare_unsafe};
use tokio::net::UdpSocket;

use super::{edit_file, require};

const SERVERS: [&str; 2] = ["127.0.0.53", "127.0.0.54"];
const HEADER_BYTES: usize = 12;

/// Two name servers with the same records. Each silent one delays a look-up by 3 s.
#[derive(Default)]
pub(crate) struct NameServers {
    records: Mutex<BTreeMap<String, Ipv4Addr>>,
    silent: AtomicUsize,
    lookups: AtomicUsize,
}

/// Returns a name for a port of the node at `ip`. It is unique, since a process has one cache of names.
pub(crate) fn host_name(port: &str, ip: &str) -> String {
    format!("{port}-{}.test", ip.replace('.', "-"))
}

/// Runs `test` where only loopback exists, and where it and its programs ask these name servers.
pub(crate) fn with_name_servers(test: impl AsyncFnOnce(&NameServers) + Send) {
    require(Plan::namespaces_missing().as_deref());
    let settings = tempfile::NamedTempFile::new().expect("a file");
    let servers = SERVERS.map(|ip| format!("nameserver {ip}\n")).concat();
    std::fs::write(
        &settings,
        servers + "search .\noptions timeout:3 attempts:1\n",
    )
    .expect("written");
    let isolated = || {
        // SAFETY: the thread still shares its file descriptors.
        #[expect(
            unsafe_code,
            reason = "there is no safe way to leave a mount namespace"
        )]
        unsafe { unshare_unsafe(UnshareFlags::NEWNS | UnshareFlags::NEWNET) }.expect("namespaces");
        let script =
            r#"mount --make-rprivate / && mount --bind "$0" /etc/resolv.conf && ip link set lo up"#;
        let status = Command::new("sh")
            .args(["-c", script])
            .arg(settings.path())
            .status();
        assert!(status.expect("a shell").success());
        // The runtime's threads inherit this thread's namespaces.
        tokio::runtime::Runtime::new()
            .expect("a runtime")
            .block_on(async {
                let servers = Arc::<NameServers>::default();
                for (number, ip) in SERVERS.into_iter().enumerate() {
                    let socket = UdpSocket::bind((ip, 53)).await.expect("a port");
                    tokio::spawn(servers.clone().serve(number, socket));
                }
                test(&servers).await;
            });
    };
    std::thread::scope(|scope| drop(scope.spawn(isolated)));
}

impl NameServers {
    pub(crate) fn set(&self, name: &str, ip: &str) {
        self.records
            .lock()
            .insert(name.to_owned(), ip.parse().expect("an address"));
    }

    pub(crate) fn forget_all(&self) {
        self.records.lock().clear();
    }

    /// Makes the first `count` servers drop all queries.
    pub(crate) fn silence(&self, count: usize) {
        self.silent.store(count, Ordering::Relaxed);
    }

    /// Returns the number of responses to queries for an IPv4 address.
    pub(crate) fn lookups(&self) -> usize {
        self.lookups.load(Ordering::Relaxed)
    }

    /// Adds a [`host_name`] for the client and the peer port of each node, and lists the initial
    /// members under these names.
    pub(crate) fn name_members(&self, cluster: &Cluster) {
        for member in cluster.nodes().iter().map(|node| node.spec()) {
            for port in ["client", "peer"] {
                let name = host_name(port, &member.ip);
                self.set(&name, &member.ip);
                let [old, new] =
                    [&member.ip, &name].map(|host| format!("{port}_address = \"{host}:"));
                for node in cluster.nodes() {
                    edit_file(node.spec().config_file(), |text| text.replace(&old, &new));
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, number: usize, socket: UdpSocket) {
        let mut query = [0; 512];
        while let Ok((length, asker)) = socket.recv_from(&mut query).await {
            if number >= self.silent.load(Ordering::Relaxed) {
                drop(socket.send_to(&self.respond(&query[..length]), asker).await);
            }
        }
    }

    /// Returns the response to a query with one question (RFC 1035, section 4.1).
    fn respond(&self, query: &[u8]) -> Vec<u8> {
        let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
        while let length @ 1.. = usize::from(query[at]) {
            labels.push(String::from_utf8_lossy(&query[at + 1..][..length]));
            at += 1 + length;
        }
        let wants_ipv4 = query[at + 1..][..2] == [0, 1];
        self.lookups.fetch_add(wants_ipv4.into(), Ordering::Relaxed);
        let record = self.records.lock().get(&labels.join(".")).copied();
        let answer = record.filter(|_| wants_ipv4);
        // 3 says that there is no such name.
        let code = if record.is_some() { 0 } else { 3 };
        let mut response = query[..at + 5].to_vec();
        response[2..HEADER_BYTES].copy_from_slice(&[
            0x85,
            0x80 | code,
            0,
            1,
            0,
            answer.is_some().into(),
            0,
            0,
            0,
            0,
        ]);
        if let Some(ip) = answer {
            // The question's name, type A, class IN, a TTL of 0, and the length.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            response.extend(ip.octets());
        }
        response
    }
}
