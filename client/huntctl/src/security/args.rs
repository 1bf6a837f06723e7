//! The arguments of the commands in this module.

use std::path::PathBuf;

use crate::flags::destination_parser;
use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand};
use huntlog_access::{METHODS, Rule, TOKEN_PREFIX, check_identity_name, check_name};
use huntlog_tls::Holder;

use crate::flags::{NodeArgument, stale};

pub(super) const CA_DAYS: u16 = 3_653;
const CERTIFICATE_DAYS: u16 = 365;

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Make a CA, certificates for the nodes and for the identity `admin`, and an access file.
    /// Overwrites nothing.
    Init {
        /// The directory to write into.
        #[arg(long, default_value = "certs", value_parser = destination_parser())]
        dir: PathBuf,
        /// A node, with every DNS name and IP address that is used to connect to it; repeatable.
        #[arg(long = "node", required = true, value_parser = parse_node, value_name = "ID=HOST,..")]
        nodes: Vec<NodeHosts>,
        /// The days for which the certificates are valid. The CA is valid for ten years.
        #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = days())]
        days: u16,
    },
    /// Issue a certificate under the CA that `cert init` has made.
    Issue(IssueArguments),
    /// Show the certificates in a PEM file.
    Show {
        /// The file.
        file: PathBuf,
    },
    /// Make a TLS handshake with a node, show its certificates, and ask whether it knows the
    /// caller's identity.
    Check {
        /// The node's client port.
        #[arg(value_name = "HOST:PORT")]
        node: String,
    },
}

/// A node, and the hosts that its certificate names.
#[derive(Debug, Clone)]
pub(crate) struct NodeHosts {
    pub id: u64,
    pub hosts: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct IssueArguments {
    /// The holder, as node/ID or client/NAME.
    #[arg(value_parser = parse_holder)]
    pub holder: Holder,
    /// The directory with ca.pem and ca.key, which also gets the new files.
    #[arg(long, default_value = "certs", value_parser = destination_parser())]
    pub dir: PathBuf,
    /// The DNS names and IP addresses that are used to connect to a node [default: with --force, those
    /// of the old certificate].
    #[arg(long = "host", value_delimiter = ',', value_name = "HOST,..")]
    pub hosts: Vec<String>,
    /// The days for which the certificate is valid.
    #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = days())]
    pub days: u16,
    /// Replace the holder's certificate and key.
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Make a token, and print it once.
    New {
        /// The identity that gets the token.
        #[arg(value_parser = parse_identity)]
        name: String,
        /// Add the token's hash to that identity in this access file. Without it, the line for the
        /// file is printed.
        #[arg(long, value_name = "FILE", value_parser = destination_parser())]
        access: Option<PathBuf>,
        /// Do not print the token, but write it into this new file, which only its owner can read.
        #[arg(long, value_name = "FILE", value_parser = destination_parser())]
        out: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Store --endpoints, --tls-ca, --tls-cert, --tls-key, --token-file and --session-prefix
    /// under a name. An existing context keeps the settings that are not given. The first context
    /// becomes the current one.
    Add {
        /// The name.
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Choose the context of commands that name neither a context nor endpoints.
    Use {
        /// The context.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no context.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts.
    List,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Check an access file and list its identities, or name the rules that decide on a call.
    /// Exits with 2 if the file is invalid, and with 3 if the call is denied.
    Check(CheckArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CheckArguments {
    /// The access file.
    pub file: PathBuf,
    /// The caller's identity; `local` is a caller with neither TLS nor a token.
    #[arg(long = "as", value_name = "NAME")]
    pub identity: Option<String>,
    /// The method, such as Append or EventService/Append.
    #[arg(long, requires = "identity", value_parser = parse_method)]
    pub method: Option<(&'static str, Rule)>,
    /// The hunt that the call names, or that its group's filter names; * for a group of all hunts.
    #[arg(long, requires = "identity")]
    pub hunt: Option<String>,
    /// The session that the call names.
    #[arg(long, requires = "identity")]
    pub session: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Print the last lines of a node's audit log, oldest first.
    #[command(arg = stale())]
    Tail {
        #[command(flatten)]
        target: NodeArgument,
        /// The number of lines.
        #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        lines: u32,
    },
}

fn days() -> RangedI64ValueParser<u16> {
    RangedI64ValueParser::new().range(1..=i64::from(CA_DAYS))
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    if text.starts_with(TOKEN_PREFIX) {
        return Err("this looks like a token; give a name");
    }
    check_name(text).map(|()| text.to_owned())
}

fn parse_identity(text: &str) -> Result<String, &'static str> {
    match text.starts_with(TOKEN_PREFIX) {
        true => parse_name(text),
        false => check_identity_name(text).map(|()| text.to_owned()),
    }
}

fn parse_node(text: &str) -> Result<NodeHosts, &'static str> {
    let (id, hosts) = text.split_once('=').unwrap_or_default();
    let hosts: Vec<String> = hosts.split(',').map(str::to_owned).collect();
    match id.parse() {
        Ok(id @ 1..) if !hosts.iter().any(String::is_empty) => Ok(NodeHosts { id, hosts }),
        _ => Err("write an id above 0 and its hosts, such as 1=node1.example,10.0.0.1"),
    }
}

fn parse_holder(text: &str) -> Result<Holder, &'static str> {
    let holder = text.parse()?;
    if let Holder::Client(name) = &holder {
        // Some file systems ignore case.
        let name = parse_name(name)?.to_ascii_lowercase();
        let id = name
            .strip_prefix("node")
            .and_then(|id| id.parse::<u64>().ok());
        if name == "ca" || id.is_some() {
            return Err("files of this name belong to the CA or to a node; choose another name");
        }
    }
    Ok(holder)
}

/// Finds a method by the end of its name. A name that the peer protocol shares means the
/// clients' method, which comes later in the table.
fn parse_method(text: &str) -> Result<(&'static str, Rule), String> {
    let wanted = text.trim_start_matches('/').to_ascii_lowercase();
    let found = METHODS.iter().rfind(|(name, _)| {
        let name = name.to_ascii_lowercase();
        let before = name.strip_suffix(&wanted);
        before.is_some_and(|before| before.is_empty() || before.ends_with(['.', '/']))
    });
    found.copied().ok_or_else(|| {
        let names = METHODS
            .iter()
            .filter_map(|(name, _)| name.strip_prefix("huntlog.v1.")?.rsplit('/').next());
        let names = Vec::from_iter(names).join(", ");
        format!("there is no such method; choose one of {names}")
    })
}
