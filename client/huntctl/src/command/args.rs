//! The arguments of the commands in this module.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use huntlog_client::event::expect_revision;
use huntlog_client::proto;
use huntlog_client::proto::NodeAddress;
use huntlog_util::time::{parse_duration, parse_time};

use crate::flags::{FilterArguments, NodeArgument, stale};
use crate::past::args::{AmendArguments, ChangeArguments, HistoryArguments};
use crate::past::moment::{AtArgument, Clock};

#[derive(Debug, Subcommand)]
pub(crate) enum EventCommand {
    /// Append events, each a JSON object such as
    /// {"hunt":"h","player":"p","clue_attempted":{"clue":"c","answer":"a"}}.
    Append {
        /// The event. Without it, events are read from --file, one per line.
        event: Option<String>,
        /// The file to read events from; - is standard input. It is read and checked to its end before
        /// any event is sent. A command that ends early says which lines are applied.
        #[arg(long, conflicts_with = "event", default_value = "-")]
        file: PathBuf,
        /// The session to append under; by default a new one.
        #[arg(long)]
        session: Option<String>,
        /// Make the command safe to repeat: under this name, it continues where it has ended, even
        /// after a crash. Other events are refused under the name, which is kept for ever.
        #[arg(long, value_name = "NAME", conflicts_with_all = ["session", "atomic", "expect", "key"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
        resume: Option<String>,
        /// Leave out this many events at the start.
        #[arg(long, value_name = "EVENTS", default_value_t = 0)]
        skip: usize,
        /// Apply all events or none: if the rules reject one, no other is applied. They are one batch,
        /// so their hunts must be in one partition. With `=false`, that batch's events are judged separately.
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
        atomic: Option<bool>,
        /// Append only if the hunt has this revision, which is 0 if it does not exist. Repeat it for
        /// other hunts. All events are one batch, and several are atomic by default.
        #[arg(long, value_name = "HUNT=REVISION", value_parser = parse_expected)]
        expect: Vec<proto::ExpectedRevision>,
        /// An idempotency key, in place of a session. All events are one batch, and for at least
        /// 24 hours a repeat of the command appends nothing and prints the first outcomes.
        #[arg(long, conflicts_with = "session", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        key: Option<String>,
        /// Keep the key for ten minutes instead of 24 hours. Use this for frequent events.
        #[arg(long, requires = "key", conflicts_with = "session")]
        short_window: bool,
    },
    /// Read committed events, one partition after the other.
    #[command(arg = stale())]
    Read {
        /// A cursor, an offset, `latest`, or `earliest`, which skips deleted events; by default the
        /// beginning.
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        from: Option<String>,
        /// Has no effect: the position to continue from always has the cluster's id.
        #[arg(long)]
        with_cluster_id: bool,
        /// The maximum number of events to read; 0 means all.
        #[arg(long, default_value_t = 100, conflicts_with = "last")]
        limit: u64,
        /// Only events from this revision on. It needs exactly one --hunt.
        #[arg(long, value_name = "REVISION")]
        from_revision: Option<u64>,
        #[command(flatten)]
        range: RangeArguments,
        #[command(flatten)]
        filter: FilterArguments,
    },
    /// Write all events, or those of a filter, to standard output, one partition after the other.
    #[command(arg = stale())]
    Export {
        /// The format of the file.
        #[arg(long, value_enum, default_value = "jsonl")]
        format: ExportFormat,
        /// A cursor, an offset, or `earliest`, which skips deleted events; by default the beginning.
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        from: Option<String>,
        #[command(flatten)]
        range: RangeArguments,
        #[command(flatten)]
        filter: FilterArguments,
    },
    /// Follow the log until interrupted.
    #[command(arg = stale())]
    Tail {
        /// A cursor, an offset, `beginning`, or `earliest`, which skips deleted events; by default
        /// the end of the log.
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        from: Option<String>,
        /// Has no effect: the position to continue from always has the cluster's id.
        #[arg(long)]
        with_cluster_id: bool,
        /// Stop after this many events, besides those of --last.
        #[arg(long)]
        limit: Option<u64>,
        #[command(flatten)]
        start: StartArguments,
        #[command(flatten)]
        filter: FilterArguments,
    },
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct StartArguments {
    /// Only events that were logged at this time or later, such as 2027-05-01T14:05+02:00.
    #[arg(long, value_parser = huntlog_util::time::parse_time_or_date, value_name = "TIME")]
    pub from_time: Option<prost_types::Timestamp>,
    /// Start with the newest N events of all partitions, oldest first; at most 10,000.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub last: Option<u32>,
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RangeArguments {
    #[command(flatten)]
    pub start: StartArguments,
    /// Only events that were logged before this time.
    #[arg(long, value_parser = huntlog_util::time::parse_time_or_date, value_name = "TIME")]
    pub until_time: Option<prost_types::Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ExportFormat {
    /// One JSON document per line, as `event read -o json` prints them.
    Jsonl,
    /// A table for spreadsheets.
    Csv,
}

fn parse_expected(text: &str) -> Result<proto::ExpectedRevision, String> {
    // An id can have an equals sign too.
    let parts = text.rsplit_once('=');
    let expected =
        parts.and_then(|(hunt, revision)| Some(expect_revision(hunt, revision.parse().ok()?)));
    expected.ok_or_else(|| "give a hunt and its revision, such as account-ada=5".to_owned())
}

#[derive(Debug, Subcommand)]
pub(crate) enum HuntCommand {
    /// Create a hunt from its definition, in state draft.
    Create {
        hunt: String,
        /// The definition, in TOML or JSON; - is standard input.
        #[arg(long)]
        file: PathBuf,
    },
    /// Check a definition without a cluster, and list its errors, or what its answers accept.
    Check {
        /// The definition, in TOML or JSON; - is standard input.
        file: PathBuf,
    },
    /// Show a hunt's state, clues and treasures.
    #[command(arg = stale())]
    Get {
        hunt: String,
        #[command(flatten)]
        at: AtArgument,
    },
    /// List all hunts.
    #[command(arg = stale())]
    List,
    /// Show a hunt's partition, whether the hunt exists yet or not.
    #[command(arg = stale())]
    Locate { hunt: String },
    /// Show the scoreboard.
    #[command(arg = stale())]
    Scoreboard {
        hunt: String,
        /// The maximum number of rows to show; 0 means all.
        #[arg(long, default_value_t = 0)]
        limit: u64,
        /// Print CSV, for spreadsheets.
        #[arg(long)]
        csv: bool,
        #[command(flatten)]
        at: AtArgument,
    },
    /// Write the guesses to standard output, as a CSV file that `replay` reads.
    #[command(arg = stale())]
    Export {
        hunt: String,
        /// The clock that the file's times come from.
        #[arg(long, value_enum, default_value_t = Clock::Log)]
        clock: Clock,
    },
    /// Show the scoreboard over time, or plot the ranks.
    #[command(arg = stale())]
    History(HistoryArguments),
    /// Show what other answers, points, limits or times would have made of the hunt. Nothing is
    /// written.
    #[command(arg = stale())]
    Whatif {
        #[command(flatten)]
        change: ChangeArguments,
        #[command(flatten)]
        at: AtArgument,
    },
    /// Change a hunt's rules, and correct its scores after confirmation.
    Amend(AmendArguments),
    /// Freeze the public's view of the hunt, including the scoreboard.
    Freeze { hunt: String },
    /// End a freeze: the public sees the current state again.
    Thaw { hunt: String },
    /// Unlock a clue for every player.
    Release { hunt: String, clue: String },
    /// Announce something to all players.
    Announce {
        hunt: String,
        text: String,
        /// The clue that the announcement is about. A site can keep it from teams that lack the clue.
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        clue: Option<String>,
    },
    /// Open registration.
    Open { hunt: String },
    /// Start play.
    Start { hunt: String },
    /// Pause play.
    Pause { hunt: String },
    /// Resume play after a pause.
    Resume { hunt: String },
    /// Resume play in a hunt that its `ends_at` has finished. Rejected events stay rejected.
    Reopen {
        hunt: String,
        /// The new end, in the future.
        #[arg(long, value_parser = huntlog_util::time::parse_time, value_name = "TIME")]
        ends_at: prost_types::Timestamp,
        /// The reason to record.
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// End the hunt, with its results. This cannot be undone.
    Finish { hunt: String },
    /// Cancel the hunt, without results. This cannot be undone.
    Cancel {
        hunt: String,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Delete a draft, finished or cancelled hunt and its tracks for good. Safe to repeat.
    Delete { hunt: String },
}

#[derive(Debug, Subcommand)]
pub(crate) enum PlayerCommand {
    /// Show a player's points, clues, attempts left, hints and treasures.
    #[command(arg = stale())]
    Get {
        hunt: String,
        player: String,
        #[command(flatten)]
        at: AtArgument,
    },
    /// List a hunt's players, also those who are not on the scoreboard.
    #[command(arg = stale())]
    List {
        hunt: String,
        #[command(flatten)]
        at: AtArgument,
    },
    /// Register a player.
    Register {
        hunt: String,
        player: String,
        /// The player's name for display.
        #[arg(long, default_value = "")]
        name: String,
        /// Keep the player off the scoreboard and from the public.
        #[arg(long, group = "visibility")]
        hidden: bool,
        /// Let a player with --early-by compete, and take treasures before the start.
        #[arg(long, group = "visibility")]
        visible: bool,
        /// Let a tester play this long before the start, such as 48h. Needs --hidden or --visible.
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        early_by: Option<Duration>,
    },
    /// Take a player off the scoreboard and out of all statistics.
    Hide { hunt: String, player: String },
    /// Put a hidden player back.
    Unhide { hunt: String, player: String },
    /// Give a player another name, also in frozen and past scoreboards.
    Rename {
        hunt: String,
        player: String,
        name: String,
    },
    /// Give a player more attempts at a clue, and end a lockout.
    Grant {
        hunt: String,
        player: String,
        clue: String,
        #[arg(default_value_t = 1)]
        attempts: u32,
    },
    /// Count a clue as solved by a player.
    Credit {
        hunt: String,
        player: String,
        clue: String,
        /// The offset of the attempt that counts, which breaks ties [default: now].
        #[arg(long, value_name = "OFFSET")]
        attempt: Option<u64>,
        /// Give no points for it.
        #[arg(long)]
        without_points: bool,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Take a solve, and its points, from a player.
    Revoke {
        hunt: String,
        player: String,
        clue: String,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Add points to a player's score, or deduct them with a negative number.
    Adjust {
        hunt: String,
        player: String,
        #[arg(allow_negative_numbers = true)]
        points: i64,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Withdraw a player.
    Withdraw { hunt: String, player: String },
    /// Undo a disqualification or a withdrawal.
    Reinstate {
        hunt: String,
        player: String,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Disqualify a player, also after the finish.
    Disqualify {
        hunt: String,
        player: String,
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Erase a player's names, wrong answers and payloads for good, in a hunt and its tracks.
    /// Points and rank stay. Safe to repeat.
    Erase { hunt: String, player: String },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// List all sessions, with their last sequence.
    #[command(arg = stale())]
    List {
        /// Only this partition; by default all.
        #[arg(long)]
        partition: Option<u32>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the status of each node.
    #[command(arg = stale())]
    Status,
    /// Show the leader and the progress of each partition.
    #[command(arg = stale())]
    Partitions,
    /// Check that all nodes are reachable, ready, and agree on each partition's leader.
    Health,
    /// Form a cluster of nodes whose configurations name no initial members.
    /// Safe to repeat.
    Init {
        /// A node, as ID=PEER_ADDRESS,CLIENT_ADDRESS, such as 1=10.0.0.1:7651,10.0.0.1:7650;
        /// repeat the option for each node. Without this option, wait until the nodes have
        /// formed the cluster from their configured initial members.
        #[arg(long = "member", value_parser = parse_member, value_name = "MEMBER")]
        members: Vec<NodeAddress>,
    },
    /// Check whether the next node can be restarted with another release now, and say which
    /// node is next.
    UpgradeCheck,
    /// Confirm that the nodes' clocks are right. This ends the wait after a jump of the clocks or a
    /// boot. It is needed when the clocks are more than 400 days ahead of the log's time, or past the
    /// year 2099. The log's time then moves forward to the clocks, and never goes back. Safe to repeat.
    AcceptTime {
        /// The latest time to accept, such as 2027-03-16T19:00:00Z. The command fails if the
        /// nodes' clocks show a later time.
        #[arg(long, value_parser = parse_time, value_name = "TIME")]
        until: prost_types::Timestamp,
    },
    /// End an upgrade: activate the highest feature level that any node supports. Refused while
    /// a node does not support that level, or does not respond. Earlier releases can no longer
    /// run afterwards. Safe to repeat.
    Finalize,
}

/// A node and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct NewNode {
    /// The node's id, never used before in this cluster.
    pub id: u64,
    /// The address at which other nodes reach this node, as host:port.
    #[arg(long)]
    pub peer_address: String,
    /// The address at which clients reach this node, as host:port.
    #[arg(long)]
    pub client_address: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members, voters and learners.
    #[command(arg = stale())]
    List,
    /// Add a running node that belongs to no cluster, as a learner: it receives the log and
    /// does not vote. With placement, replicas then move to it by themselves.
    Add {
        #[command(flatten)]
        node: NewNode,
        /// Add the node even if the leader cannot connect to the node's client address:
        /// clients may reach an address that the nodes cannot.
        #[arg(long)]
        force: bool,
    },
    /// Make a learner a voter, once it has caught up. With placement this changes nothing.
    Promote {
        id: u64,
        /// Promote the learner even if it does not respond, or if the reachable voters
        /// would no longer be a quorum.
        #[arg(long)]
        force: bool,
    },
    /// Remove a member permanently: its id cannot be used again. With placement, its replicas
    /// move away first, and the removal goes on if the command is interrupted.
    Remove {
        id: u64,
        /// Remove the member even if the reachable voters would no longer be a quorum.
        #[arg(long)]
        force: bool,
        /// With placement, end a removal that has not finished: the member stays.
        #[arg(long, conflicts_with = "force")]
        cancel: bool,
    },
    /// Add a new node, promote it, and remove the old node, which may be dead. The new node may
    /// have the old one's addresses. With placement, it gets the old one's replicas. Safe to repeat.
    Replace {
        /// The id of the node to remove.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        old: u64,
        #[command(flatten)]
        node: NewNode,
        /// Add the new node even if the leader cannot connect to the node's client address,
        /// as for `add`.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Take a node out of service: it transfers leadership, refuses writes and
    /// subscriptions, and does not lead; it still replicates. A restart puts it back into
    /// service.
    Drain(NodeArgument),
    /// Put a drained node back into service.
    Undrain(NodeArgument),
    /// Make a node read its certificates and its access file now. Exits with 3 if a file is
    /// invalid; the node then keeps its previous version.
    Reload(NodeArgument),
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Transfer leadership to another node. A cluster with several partitions rebalances its
    /// leaders afterwards, unless `cluster.balance_after_seconds` is 0.
    Transfer {
        /// The id of the new leader; 0 means the most up-to-date follower.
        #[arg(long, default_value_t = 0)]
        to: u64,
        /// Only this partition; by default all of which the new leader has a replica.
        #[arg(long)]
        partition: Option<u32>,
    },
}

fn parse_member(text: &str) -> Result<NodeAddress, String> {
    let parts = text
        .split_once('=')
        .and_then(|(id, addresses)| Some((id.parse().ok()?, addresses.split_once(',')?)));
    let Some((id, (peer_address, client_address))) = parts else {
        return Err("give ID=PEER_ADDRESS,CLIENT_ADDRESS".to_owned());
    };
    Ok(NodeAddress {
        node_id: id,
        peer_address: peer_address.to_owned(),
        client_address: client_address.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_member_requires_an_id_and_two_addresses() {
        let member = parse_member("3=a:1,b:2").expect("a member");
        assert_eq!(
            (
                member.node_id,
                &*member.peer_address,
                &*member.client_address
            ),
            (3, "a:1", "b:2")
        );
        for wrong in ["3", "3=a:1", "x=a:1,b:2", "a:1,b:2"] {
            assert!(parse_member(wrong).is_err(), "{wrong}");
        }
    }
}
