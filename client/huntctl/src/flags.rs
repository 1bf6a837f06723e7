//! Options that several commands share.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use huntlog_client::proto;
use huntlog_json::{parse_effect_type, parse_event_type};
use huntlog_util::path::destination;

use crate::failure::Failure;

/// Returns the option --stale, which every command that reads from a cluster has.
pub(crate) fn stale() -> clap::Arg {
    clap::Arg::new("stale")
        .long("stale")
        .action(clap::ArgAction::SetTrue)
        .help("Read a node's own copy, which can be out of date, without asking the leader")
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgument {
    /// The node, as its id or as host:port; by default the first endpoint.
    #[arg(long)]
    pub node: Option<String>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct FilterArguments {
    /// Only events of this partition.
    #[arg(long)]
    pub partition: Option<u32>,
    /// Only events of these hunts.
    #[arg(long)]
    pub hunt: Vec<String>,
    /// Only events of these players.
    #[arg(long)]
    pub player: Vec<String>,
    /// Only events of these kinds, such as clue_attempted.
    #[arg(long = "type", value_name = "KIND")]
    pub kind: Vec<String>,
    /// Only events with these effects, such as clue_solved. With --type: either.
    #[arg(long)]
    pub effect: Vec<String>,
    /// Only custom events of these types, such as purchase. With --type or --effect: either.
    #[arg(long, value_name = "TYPE")]
    pub custom_type: Vec<String>,
}

pub(crate) fn parse_filter(arguments: FilterArguments) -> Result<proto::Filter, Failure> {
    let numbers = |names: Vec<String>, what: &str, number_of: fn(&str) -> Option<i32>| {
        let number = |name: String| {
            let advice = "for the type of a custom event, use --custom-type";
            number_of(&name).ok_or_else(|| {
                Failure::Usage(format!("{name:?} is not a kind of {what}; {advice}"))
            })
        };
        names.into_iter().map(number).collect::<Result<Vec<_>, _>>()
    };
    Ok(proto::Filter {
        types: numbers(arguments.kind, "event", |name| {
            parse_event_type(name).map(Into::into)
        })?,
        effects: numbers(arguments.effect, "effect", |name| {
            parse_effect_type(name).map(Into::into)
        })?,
        hunts: arguments.hunt,
        players: arguments.player,
        custom_types: arguments.custom_type,
    })
}

/// Returns the parser of an argument that names a file or a directory to write. See [`destination`].
pub(crate) fn destination_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(destination)
}

/// Parses the size of a cluster to start on this machine.
pub(crate) fn parse_nodes(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3 | 5)) => Ok(nodes),
        _ => Err("a cluster of 1, 3 or 5 nodes can be spawned".to_owned()),
    }
}
