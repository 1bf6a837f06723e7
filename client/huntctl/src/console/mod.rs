//! `huntctl console`: a read-only web console, by default on loopback.
//!
//! Every view is a URL that the server renders whole. The page's script fetches its own URL again
//! and patches the document, so live updates and the slider need no second kind of response.

mod cache;
mod chart;
mod commands;
mod gate;
mod html;
mod layout;
mod limits;
mod monitor;
mod pages;
mod pasts;
mod problem;
mod query;
mod routes;
mod server;
mod views;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde_json::json;
use tokio::net::TcpListener;

pub(crate) use commands::Commands;

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The time after which a connection without a request is closed.
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct ConsoleArguments {
    /// The port on 127.0.0.1; 0 means any free one.
    #[arg(long, default_value_t = 7640)]
    pub port: u16,
    /// Another IP address and port, such as 0.0.0.0:7640 in a container. Browsers still have to
    /// reach it as 127.0.0.1 or localhost, through a published or forwarded port.
    #[arg(long, value_name = "IP:PORT", conflicts_with = "port")]
    pub listen: Option<SocketAddr>,
}

pub(crate) async fn run(
    destination: &Destination,
    commands: Commands,
    format: Format,
    ConsoleArguments { port, listen }: ConsoleArguments,
) -> Result<(), Failure> {
    let listen = listen.unwrap_or((Ipv4Addr::LOCALHOST, port).into());
    let listener = TcpListener::bind(listen).await;
    let listener = listener.map_err(|error| {
        Failure::Usage(format!(
            "cannot listen on {listen}: {error}; give another --port or --listen, or port 0 for any free one"
        ))
    })?;
    let mut address = listener.local_addr().map_err(Failure::io("listening"))?;
    let views = views::Views::start(destination, commands).await?;
    let gate = gate::Gate::new(address.port());

    // The gate admits only these two addresses as hosts.
    if address.ip() != Ipv4Addr::LOCALHOST && address.ip() != Ipv6Addr::LOCALHOST {
        output::warn(&[format!(
            "the console listens on {address} without TLS, so its token and pages are not encrypted; it answers only as 127.0.0.1 or localhost, so publish or forward the port there"
        )]);
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let url = format!("http://{address}/?token={}", gate.token());
    match format {
        Format::Json => output::json_line(&json!({"url": url}))?,
        Format::Table => output::line(&url)?,
    }
    output::print_message(
        "open this address in a browser, and keep its token to yourself; Ctrl-C stops the console",
    );
    serve(listener, server::router(gate, views)).await
}

/// `axum::serve` has no timeout, so silent connections would use up the file descriptors.
async fn serve(mut listener: TcpListener, router: axum::Router) -> ! {
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(SILENCE_MAX);
    loop {
        let (stream, _) = axum::serve::Listener::accept(&mut listener).await;
        let service = TowerToHyperService::new(router.clone());
        tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
    }
}
