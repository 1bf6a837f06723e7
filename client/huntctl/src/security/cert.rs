//! `huntctl cert`, and the display of certificates in a file or on a node.

use std::io;

use crate::nodes::only;
use huntlog_client::CallError;
use huntlog_client::proto::ErrorReason;
use huntlog_proto::resolver;
use huntlog_tls::{Chain, TlsRefused};
use serde_json::{Value, json};

use super::args::CertCommand;
use super::authority::{self, certificate_json};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

const COLUMNS: &[(&str, &str)] = &[
    ("HOLDER", "holder"),
    ("HOSTS", "hosts"),
    ("ISSUER", "issuer"),
    ("FROM", "not_before"),
    ("UNTIL", "not_after"),
    ("STATE", "state"),
];

pub(crate) async fn run(
    destination: impl FnOnce() -> Result<Destination, Failure>,
    format: Format,
    command: CertCommand,
) -> Result<(), Failure> {
    match command {
        CertCommand::Init { dir, nodes, days } => {
            authority::init_directory(format, &dir, &nodes, days)
        }
        CertCommand::Issue(arguments) => authority::issue_certificate(format, arguments),
        CertCommand::Show { file } => {
            output::rows(format, COLUMNS, chain_json(&Chain::read(&file)?))
        }
        CertCommand::Check { node } => check_node(&destination()?, format, node).await,
    }
}

fn chain_json(chain: &Chain) -> Vec<Value> {
    chain.certificates().iter().map(certificate_json).collect()
}

async fn check_node(
    destination: &Destination,
    format: Format,
    node: String,
) -> Result<(), Failure> {
    let client = only(
        &destination.choose_node(Some(node)).await?,
        &destination.options,
    )?;
    let node = &client.known_nodes()[0];
    let chain = chain_json(&fetch_chain(destination, node).await?);
    let status = client.status().await;
    let known = match &status {
        Ok(_) => Some(true),
        Err(CallError::Refused(refusal)) if refusal.reason == ErrorReason::Unauthenticated => {
            Some(false)
        }
        Err(_) => None,
    };
    if format == Format::Json {
        output::json(&json!({
            "node": node,
            "chain": chain,
            "identity_known": known,
            "identity": status.as_ref().ok().map(|it| &it.caller),
            "error": status.as_ref().err().map(ToString::to_string),
        }))?;
    } else {
        output::table_of_json(COLUMNS, &chain)?;
        output::line(&format!("{node}: the handshake succeeded"))?;
        if let Ok(status) = &status {
            output::line(&format!(
                "{node}: node {} knows this identity as `{}`",
                status.node_id, status.caller
            ))?;
        }
    }
    status
        .map(drop)
        .map_err(|error| Failure::from(error).during(node))
}

async fn fetch_chain(destination: &Destination, node: &str) -> Result<Chain, Failure> {
    let Some(connector) = destination.context.read_connector()? else {
        let words = "a node's certificate is checked against a CA; give --tls-ca or --context";
        return Err(Failure::Usage(words.to_owned()));
    };
    let (host, _) = node.rsplit_once(':').unwrap_or_default();
    let handshake = async {
        connector
            .connect(host, resolver::connect(node).await?)
            .await
    };
    let ended = tokio::time::timeout(destination.options.timeout, handshake).await;
    match ended.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok((_, chain)) => Ok(chain),
        Err(error) if TlsRefused::within(&error).is_some() => {
            Err(Failure::Refused(format!("{node}: {error}")))
        }
        Err(error) => Err(Failure::Unavailable(format!(
            "{node}: {}; check the address, and that the node runs",
            resolver::explain(node, &error.to_string())
        ))),
    }
}
