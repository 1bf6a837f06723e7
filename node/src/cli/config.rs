//! `huntlog-node config`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use huntlog_util::path::{create_dir, destination, inherit_owner};
use serde_json::Value;

use super::{RunArgs, SettingArgs};
use crate::config::template::commented;
use crate::config::{
    Config, Fault, Faults, KEYS, Loaded, Member, NO_FILE, NO_FILE_ORIGIN, Sources,
};

/// The values that `init` gives to the required keys, unless flags set them.
const REQUIRED: [(&str, &str); 3] = [
    ("node.id", "1"),
    ("node.data_dir", "data"),
    ("cluster.name", "huntlog"),
];

/// The subcommands of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Write a configuration that describes every key, and sets those given by the flags of `run`.
    /// The required keys default to node 1 of the cluster huntlog, with the data directory `data`.
    Init {
        /// The file, which must not exist; by default standard output.
        #[arg(value_parser = PathBufValueParser::new().try_map(destination))]
        file: Option<PathBuf>,
        /// Keys set by flags.
        #[command(flatten)]
        settings: SettingArgs,
    },
    /// Print the value that `run` would use for each key, with the same file, variables and flags,
    /// and its origin.
    Show(RunArgs),
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigFailure {
    #[error(transparent)]
    Faults(#[from] Faults),
    #[error("{} exists and is left as it is; edit it, or choose another file", .0.display())]
    Exists(PathBuf),
    #[error("writing {}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    #[error(transparent)]
    Write(#[from] io::Error),
}

impl ConfigCommand {
    pub fn run(&self, out: &mut impl Write) -> Result<Vec<Fault>, ConfigFailure> {
        match self {
            Self::Init { file, settings } => {
                let loaded = load_flags(settings)?;
                let text = commented(|key| {
                    let is_set = loaded.origins.contains_key(key.path);
                    is_set.then(|| value_of(&loaded.config, key.path))
                });
                match file {
                    Some(file) => create(file, &text)?,
                    None => out.write_all(text.as_bytes())?,
                }
                Ok(loaded.warnings)
            }
            Self::Show(arguments) => {
                let loaded = arguments.load()?;
                show(&loaded, std::env::var("RUST_LOG").ok(), out)?;
                Ok(loaded.warnings)
            }
        }
    }
}

/// Returns a key's value as TOML.
fn value_of(config: &Config, path: &str) -> String {
    let members = &config.cluster.initial_members;
    if path == "cluster.initial_members" && !members.is_empty() {
        let line = |it: &Member| {
            let (id, peer, client) = (it.id, &it.peer_address, &it.client_address);
            format!(
                "    {{ id = {id}, peer_address = \"{peer}\", client_address = \"{client}\" }},\n"
            )
        };
        return format!("[\n{}]", String::from_iter(members.iter().map(line)));
    }
    let found = config.values().into_iter().find(|(key, _)| *key == path);
    to_toml(&found.expect("every key has a value").1)
}

/// Formats a value that has no tables. JSON differs from TOML only in not escaping DEL.
fn to_toml(value: &Value) -> String {
    value.to_string().replace('\x7f', "\\u007f")
}

fn load_flags(settings: &SettingArgs) -> Result<Loaded, Faults> {
    let required = REQUIRED.map(|(path, value)| (path, value.to_owned()));
    let mut loaded = Config::load(&Sources {
        file: NO_FILE.into(),
        environment: Vec::new(),
        flags: [&required[..], &settings.0].concat(),
    });
    // A fault that involves only defaults has no flag to point at.
    let faults = match &mut loaded {
        Ok(loaded) => &mut loaded.warnings,
        Err(Faults(faults)) => faults,
    };
    for fault in faults {
        if fault.origin == NO_FILE_ORIGIN {
            "config init".clone_into(&mut fault.origin);
        }
    }
    loaded
}

fn create(path: &Path, text: &str) -> Result<(), ConfigFailure> {
    let failure = |error| ConfigFailure::File(path.to_owned(), error);
    let directory = path.parent().map_or(Ok(()), |it| create_dir(it, 0o777));
    directory.map_err(failure)?;
    let mut file = File::create_new(path).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => ConfigFailure::Exists(path.to_owned()),
        _ => failure(error),
    })?;
    let written = inherit_owner(path).and_then(|()| file.write_all(text.as_bytes()));
    written.map_err(|error| {
        // Half a file can be a valid configuration, with the wrong values.
        let _ = fs::remove_file(path);
        failure(error)
    })
}

fn show(loaded: &Loaded, rust_log: Option<String>, out: &mut impl Write) -> io::Result<()> {
    for key in KEYS {
        let value = value_of(&loaded.config, key.path);
        let (value, origin) = match (loaded.origins.get(key.path), rust_log.as_deref()) {
            (_, Some(filter)) if key.path == "log.level" && !filter.is_empty() => {
                (to_toml(&filter.into()), "RUST_LOG")
            }
            (Some(origin), _) => (value, origin.as_str()),
            (None, _) => (value, "default"),
        };
        let setting = format!("{} = {value}", key.path);
        writeln!(out, "{setting:<47} # {origin}")?;
    }
    Ok(())
}
