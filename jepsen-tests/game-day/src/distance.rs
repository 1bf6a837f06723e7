//! Nodes that are apart: a relay delays the bytes between them, and strace delays their syncs.

#[path = "../../src/run/relay.rs"]
mod relay;

use std::fs::{self, Permissions};
use std::future::ready;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::samples::{Sample, Summary};
use crate::schedule::on_own_thread;
use relay::relay;

const NODE_HOST: &str = "127.0.0.1";
/// A relay listens here, on the same port as its node.
const RELAY_HOST: &str = "127.0.0.2";

/// Dropping it ends the relays.
pub(crate) type Relays = BoxFuture<'static, Result<Vec<()>>>;

#[derive(Args, Clone, Copy, Default)]
pub(crate) struct Distance {
    /// Relay the connections between the nodes, and add so much to each round trip. The relay itself
    /// adds about 2 ms more.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=100))]
    round_trip_ms: Option<u64>,
    /// Add so much to each sync. Needs strace.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100))]
    sync_ms: Option<u64>,
}

impl Distance {
    /// Returns a huntctl whose nodes are at this distance. huntctl starts the `huntlog-node` beside
    /// it, so this puts a copy into `directory`, beside a script of that name.
    pub(crate) fn wrap(self, huntctl: &Path, directory: &Path) -> Result<PathBuf> {
        if (self.round_trip_ms, self.sync_ms) == (None, None) {
            return Ok(huntctl.to_owned());
        }
        let mut script = "#!/bin/sh\n".to_owned();
        if self.round_trip_ms.is_some() {
            script += &format!("sed -i '/^peer_address/s/{NODE_HOST}/{RELAY_HOST}/' node.toml\n");
        }
        script += "exec ";
        if let Some(sync_ms) = self.sync_ms {
            Command::new("strace")
                .arg("-V")
                .output()
                .context("--sync-ms needs strace")?;
            // With -D, the node keeps the process id that huntctl has recorded.
            script += "strace -D -f --seccomp-bpf -o /dev/null --trace=fsync,fdatasync ";
            script += &format!("--inject=fsync,fdatasync:delay_exit={sync_ms}ms ");
        }
        script += "\"$0.real\" \"$@\"\n";
        let (node, copy) = (directory.join("huntlog-node"), directory.join("huntctl"));
        std::os::unix::fs::symlink(
            huntctl.with_file_name("huntlog-node"),
            node.with_extension("real"),
        )?;
        fs::write(&node, script)?;
        fs::set_permissions(&node, Permissions::from_mode(0o755))?;
        fs::copy(huntctl, &copy)?;
        Ok(copy)
    }

    /// Starts a relay in front of each of these ports.
    pub(crate) fn relays(self, ports: impl Iterator<Item = u16>) -> Result<Option<Relays>> {
        let Some(round_trip) = self.round_trip_ms.map(Duration::from_millis) else {
            return Ok(None);
        };
        let mut relays = Vec::new();
        for port in ports {
            let listener = std::net::TcpListener::bind((RELAY_HOST, port))?;
            listener.set_nonblocking(true)?;
            relays.push(serve(listener, port, round_trip / 2));
        }
        Ok(Some(on_own_thread(try_join_all(relays)).boxed()))
    }

    /// Prints the true round trip of a byte through an idle relay.
    pub(crate) async fn print_round_trip(self) -> Result<()> {
        let listener = TcpListener::bind((NODE_HOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let Some(_relays) = self.relays([port].into_iter())? else {
            return Ok(());
        };
        let mut near = TcpStream::connect((RELAY_HOST, port)).await?;
        let (mut far, _) = listener.accept().await?;
        let mut samples = Vec::new();
        for _ in 0..30 {
            let sent = Instant::now();
            near.write_u8(0).await?;
            let byte = far.read_u8().await?;
            far.write_u8(byte).await?;
            near.read_u8().await?;
            samples.push(Sample::between(sent, Instant::now()));
        }
        println!(
            "round trip through the relay, with its own cost: {:.1} ms",
            Summary::of(&samples).p50_ms
        );
        Ok(())
    }
}

/// Relays connections until the node has died. Its peers are then refused, as they would be without a relay.
async fn serve(listener: std::net::TcpListener, port: u16, delay: Duration) -> Result<()> {
    let (listener, mut has_started) = (TcpListener::from_std(listener)?, false);
    loop {
        let (near, _) = listener.accept().await?;
        let far = match TcpStream::connect((NODE_HOST, port)).await {
            Ok(far) => far,
            Err(_) if has_started => return Ok(()),
            Err(_) => continue,
        };
        has_started = true;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((near_read, near_write), (far_read, far_write)) =
            (near.into_split(), far.into_split());
        for (read, write) in [(near_read, far_write), (far_read, near_write)] {
            tokio::spawn(relay(read, write, move || delay, || ready(())));
        }
    }
}
