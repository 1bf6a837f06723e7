//! `huntctl console`: a read-only web console on loopback.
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

use std::net::Ipv4Addr;

use serde_json::json;
use tokio::net::TcpListener;

pub(crate) use commands::Commands;

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(Debug, clap::Args)]
pub(crate) struct ConsoleArguments {
    /// The port on 127.0.0.1; 0 means any free one.
    #[arg(long, default_value_t = 7640)]
    pub port: u16,
}

pub(crate) async fn run(
    destination: &Destination,
    commands: Commands,
    format: Format,
    ConsoleArguments { port }: ConsoleArguments,
) -> Result<(), Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(|error| {
        Failure::Usage(format!(
            "cannot listen on 127.0.0.1:{port}: {error}; give another --port, or 0 for any free one"
        ))
    })?;
    let address = listener.local_addr().map_err(Failure::io("listening"))?;
    let views = views::Views::start(destination, commands).await?;
    let gate = gate::Gate::new(address.port());

    let url = format!("http://{address}/?token={}", gate.token());
    match format {
        Format::Json => output::json_line(&json!({"url": url}))?,
        Format::Table => output::line(&url)?,
    }
    output::print_message(
        "open this address in a browser, and keep its token to yourself; Ctrl-C stops the console",
    );
    let served = axum::serve(listener, server::router(gate, views)).await;
    served.map_err(Failure::io("serving the console"))
}
