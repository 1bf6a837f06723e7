//! The configuration file. No error quotes a URL, a secret or a token.

pub(crate) mod address;
mod cluster;
mod endpoint;
#[cfg(test)]
pub(crate) mod tests;

use std::net::SocketAddr;
use std::path::Path;

use huntlog_util::input;
use huntlog_util::path::absolute;
use huntlog_util::table::{self, Table};

pub(crate) use cluster::{Cluster, Identity};
pub(crate) use endpoint::{Endpoint, Format, RetryPolicy};

use crate::failure::Failure;
use crate::limits;

pub(crate) struct Config {
    pub cluster: Cluster,
    pub admin_listen: SocketAddr,
    pub endpoints: Vec<Endpoint>,
    pub scoreboard: Option<Scoreboard>,
}

pub(crate) struct Scoreboard {
    pub listen: SocketAddr,
    pub hunts: Vec<String>,
    pub view: View,
    pub connections: u32,
    /// The cluster, with the scoreboard's own identity.
    pub cluster: Cluster,
}

#[derive(Clone, Copy)]
pub(crate) struct View {
    pub rows: u32,
    pub hides_ids: bool,
}

impl Config {
    /// Reads the file, and the files that it names. The error has one line for each fault.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let file = absolute(path);
        let text = read_text(&file).map_err(Failure::Usage)?;
        Self::parse(&text, file.parent().unwrap_or(&file)).map_err(|errors| {
            let lines = errors.iter().map(|it| format!("{}: {it}", path.display()));
            Failure::Usage(Vec::from_iter(lines).join("\n"))
        })
    }

    /// Relative paths in `text` start in `dir`.
    fn parse(text: &str, dir: &Path) -> Result<Self, Vec<String>> {
        let config = table::parse(text, |mut top| {
            let cluster = Cluster::read(&mut top.table("cluster"), dir);
            let admin_listen = top.table("admin").text("listen", parse_address);
            let scoreboard = top.table("scoreboard");
            let scoreboard =
                (top.has("scoreboard")).then(|| Scoreboard::read(scoreboard, &cluster, dir));
            let mut names = Vec::new();
            let needed = "tables that begin with [[endpoint]] are needed";
            let tables = top.tables("endpoint", usize::MAX, needed).into_iter();
            let endpoints = tables.filter_map(|table| Endpoint::read(table, &mut names, dir));
            if !top.has("endpoint") && scoreboard.is_none() {
                top.error(
                    "endpoint",
                    "the file needs an [[endpoint]] or a [scoreboard]",
                );
            }
            Self {
                admin_listen: admin_listen.unwrap_or(([127, 0, 0, 1], 7654).into()),
                endpoints: endpoints.collect(),
                cluster,
                scoreboard,
            }
        });
        config.map_err(|faults| table::describe(text, faults))
    }
}

impl Scoreboard {
    fn read(mut table: Table<'_>, cluster: &Cluster, dir: &Path) -> Self {
        table.require("hunts");
        let hunts = table.list("hunts", parse_hunt);
        if hunts.len() > limits::SCOREBOARD_HUNTS_MAX {
            let max = limits::SCOREBOARD_HUNTS_MAX;
            table.error("hunts", &format!("at most {max} are allowed"));
        }
        let listen = table.text("listen", parse_address);
        Self {
            listen: listen.unwrap_or(([127, 0, 0, 1], 7655).into()),
            hunts,
            view: View {
                rows: table.number("rows", 1..=1_000).unwrap_or(100),
                hides_ids: table.flag_or("hide_player_ids", true),
            },
            connections: table.number("connections", 1..=1_000_000).unwrap_or(10_000),
            cluster: cluster.for_public(&mut table, dir),
        }
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    let text = input::read_text(path, limits::FILE_BYTES_MAX);
    text.map_err(|error| format!("{}: {error}", path.display()))
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let needed = |_| "an IP address with a port is needed, such as 127.0.0.1:8080".to_owned();
    text.parse().map_err(needed)
}

fn parse_hunt(id: &str) -> Result<String, String> {
    let max = huntlog_client::limits::NAME_BYTES;
    match (1..=max).contains(&id.len()) && id.trim() == id && !id.contains(char::is_control) {
        true => Ok(id.to_owned()),
        false => Err(format!(
            "an id has 1 to {max} bytes, no control characters, and no spaces at its ends"
        )),
    }
}
