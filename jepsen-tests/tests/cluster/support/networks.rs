//! Clusters in network namespaces, and slow links between nodes.

use std::path::Path;
use std::time::Duration;

use huntlog_jepsen::run::Plan;
use huntlog_jepsen::{Cluster, Network, NodeSpec};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{require, start_nodes};

/// Prepares nodes in the namespaces of `network`, with their files in `dir`.
pub(crate) fn prepare_on(network: &Network, dir: &Path, nodes: u64, extra: &str) -> Cluster {
    let spec = |id| NodeSpec {
        id,
        ip: Network::address(id),
        dir: dir.join(format!("node{id}")),
        namespace: Some(network.namespace(id)),
    };
    Cluster::prepare_at(dir, (1..=nodes).map(spec).collect(), extra).expect("files")
}

/// Runs `test` on a new cluster, whose configurations end in `extra`.
pub(crate) fn on_network(nodes: u64, extra: &str, test: impl AsyncFnOnce(&Network, &mut Cluster)) {
    require(Plan::namespaces_missing().as_deref());
    // The runtime's threads inherit this thread's namespace.
    let network = Network::create(nodes).expect("a network");
    network.enter().expect("entered");
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mut cluster = prepare_on(&network, dir.path(), nodes, extra);
        start_nodes(&mut cluster).await;
        test(&network, &mut cluster).await;
    });
}

/// Relays connections to `target`, and delays the data sent to `target` by `delay`.
pub(crate) async fn relay(listener: TcpListener, target: String, delay: watch::Receiver<Duration>) {
    while let Ok((mut near, _)) = listener.accept().await {
        let (target, delay) = (target.clone(), delay.clone());
        tokio::spawn(async move {
            let mut far = TcpStream::connect(target).await?;
            let ((mut asked, mut answer), (mut answered, mut ask)) = (near.split(), far.split());
            let forth = async {
                let mut bytes = vec![0; 1 << 16];
                while let count @ 1.. = asked.read(&mut bytes).await? {
                    let delay = *delay.borrow();
                    tokio::time::sleep(delay).await;
                    ask.write_all(&bytes[..count]).await?;
                }
                Ok(())
            };
            tokio::select! {
                ended = forth => ended,
                ended = tokio::io::copy(&mut answered, &mut answer) => ended.map(drop),
            }
        });
    }
}
