//! A fake cluster, for faults that a real one shows only by chance. Its nodes run in this
//! process, on real sockets and over one shared state. Each node has a runtime of its own,
//! so that killing the node breaks its connections as SIGKILL does.

mod group;
mod hunt;
mod service;
pub(crate) mod state;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use huntlog_client::proto::admin_service_server::AdminServiceServer;
use huntlog_client::proto::amendment_service_server::AmendmentServiceServer;
use huntlog_client::proto::event_service_server::EventServiceServer;
use huntlog_client::proto::group_service_server::GroupServiceServer;
use huntlog_client::proto::hunt_service_server::HuntServiceServer;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

use service::Service;
use state::State;

pub(crate) struct Peers {
    shared: Arc<Shared>,
    nodes: Vec<Node>,
}

/// The state that all nodes share.
pub(crate) struct Shared {
    pub addresses: Vec<SocketAddr>,
    state: Mutex<State>,
    /// Notified of every change of the state.
    changed: tokio::sync::watch::Sender<u64>,
}

impl Shared {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds it")
    }

    pub(crate) fn touch(&self) {
        self.changed.send_modify(|version| *version += 1);
    }
}

struct Node {
    runtime: Option<Runtime>,
    /// Keeps another test from getting the port of a killed node.
    _reservation: Option<TcpSocket>,
}

/// Listens on a free port. On Linux, a second socket can keep that port bound without listening.
fn listen() -> (std::net::TcpListener, Option<TcpSocket>) {
    let mut address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut reservation = None;
    if cfg!(target_os = "linux") {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("set");
        socket.bind(address).expect("a free port");
        address = socket.local_addr().expect("bound");
        reservation = Some(socket);
    }
    let listener = std::net::TcpListener::bind(address).expect("a free port");
    (listener, reservation)
}

impl Peers {
    /// Starts this many nodes, the first of which leads.
    pub(crate) fn start(nodes: usize) -> Self {
        let listeners: Vec<_> = (0..nodes).map(|_| listen()).collect();
        let addresses = listeners
            .iter()
            .map(|(listener, _)| listener.local_addr().expect("bound"))
            .collect();
        let shared = Arc::new(Shared {
            addresses,
            state: Mutex::new(State::new()),
            changed: tokio::sync::watch::Sender::new(0),
        });
        let mut peers = Self {
            shared,
            nodes: Vec::new(),
        };
        for (index, (listener, reservation)) in listeners.into_iter().enumerate() {
            let runtime = Some(peers.serve(index, listener));
            peers.nodes.push(Node {
                runtime,
                _reservation: reservation,
            });
        }
        peers
    }

    fn serve(&self, index: usize, listener: std::net::TcpListener) -> Runtime {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        listener.set_nonblocking(true).expect("a socket");
        let shared = Arc::clone(&self.shared);
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("within a runtime");
            let counter = Arc::clone(&shared);
            let incoming = TcpListenerStream::new(listener).map(move |connection| {
                counter.state().connections += 1;
                counter.touch();
                connection
            });
            let service = Service { shared, index };
            Server::builder()
                .add_service(EventServiceServer::new(service.clone()))
                .add_service(AmendmentServiceServer::new(service.clone()))
                .add_service(HuntServiceServer::new(service.clone()))
                .add_service(GroupServiceServer::new(service.clone()))
                .add_service(AdminServiceServer::new(service))
                .serve_with_incoming(incoming)
                .await
                .expect("serves until killed");
        });
        runtime
    }

    /// Kills a node: drops its runtime with all its tasks and connections.
    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(runtime) = self.nodes[index].runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Starts a killed node again at its address.
    pub(crate) fn restart(&mut self, index: usize) {
        let address = self.shared.addresses[index];
        let listener = loop {
            // Retry while the address is in use: the killed runtime closes its listener in the
            // background.
            match std::net::TcpListener::bind(address) {
                Ok(listener) => break listener,
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                    std::thread::yield_now();
                }
                Err(error) => panic!("{address}: {error}"),
            }
        };
        self.nodes[index].runtime = Some(self.serve(index, listener));
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let addresses = self.shared.addresses.iter();
        addresses.map(ToString::to_string).collect()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    /// Changes the state, and notifies the tasks that wait for it.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.shared.touch();
    }

    /// Waits until the state satisfies `what`.
    pub(crate) async fn until(&self, what: impl Fn(&State) -> bool) {
        let mut changes = self.shared.changed.subscribe();
        let wait = async {
            while !what(&self.state()) {
                changes.changed().await.expect("the sender lives on");
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), wait)
            .await
            .expect("the state comes to be within 30 s");
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        for index in 0..self.nodes.len() {
            self.kill(index);
        }
    }
}
