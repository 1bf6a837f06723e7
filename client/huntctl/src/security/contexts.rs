//! The user's file of named contexts. It holds the paths of keys and tokens, never their content.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use huntlog_client::ClientOptions;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tempfile::NamedTempFile;

use super::args::ContextCommand;
use super::{Context, Destination};
use crate::command::nodes::only;
use crate::failure::Failure;
use crate::input::LineColumn;
use crate::output::{self, Format};

const COLUMNS: &[(&str, &str)] = &[
    ("NAME", "name"),
    ("CURRENT", "current"),
    ("ENDPOINTS", "endpoints"),
    ("CA", "tls_ca"),
    ("CERTIFICATE", "tls_cert"),
    ("TOKEN FILE", "token_file"),
];

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ContextsFile {
    current: Option<String>,
    contexts: BTreeMap<String, Context>,
    #[serde(skip)]
    path: PathBuf,
}

fn locate_file() -> Result<PathBuf, Failure> {
    let directory = |name| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
    let fault = "contexts are kept under XDG_CONFIG_HOME or HOME; set one of them";
    base.map(|base| base.join("huntlog/contexts.toml"))
        .ok_or_else(|| Failure::Usage(fault.to_owned()))
}

impl ContextsFile {
    fn read(path: PathBuf) -> Result<Self, Failure> {
        let text = match fs::read_to_string(&path) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                String::new()
            }
            read => read.map_err(Failure::input(path.display()))?,
        };
        let file: Self = toml::from_str(&text).map_err(|error| {
            let offset = text.floor_char_boundary(error.span().unwrap_or_default().start);
            let (path, place) = (path.display(), LineColumn::of(&text, offset));
            Failure::Usage(format!(
                "{path}: {place}: {}; correct the file, or remove it",
                huntlog_access::describe_toml_error(&text, &error)
            ))
        })?;
        Ok(Self { path, ..file })
    }

    /// Replaces the file by a rename. Like every temporary file, the new one has mode 0600.
    fn write(&self) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        let directory = self.path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&self.path)?;
        Ok(())
    }

    fn context(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::Usage(format!(
                "{} has no context `{name}`; see `huntctl context list`, or add it with `huntctl context add`",
                self.path.display()
            ))
        })
    }

    fn print_contexts(&self, format: Format) -> Result<(), Failure> {
        let rows = self.contexts.iter().map(|(name, context)| {
            let mut row = json!(context);
            row["name"] = json!(name);
            row["current"] = json!(self.current.as_ref() == Some(name));
            row
        });
        match format {
            Format::Json => output::json(&rows.collect()),
            Format::Table => output::table_of_json(COLUMNS, &Vec::from_iter(rows)),
        }
    }
}

/// Returns the context that is `named`, or else the current one, with its name.
pub(super) fn find_context(named: Option<&str>) -> Result<Option<(String, Context)>, Failure> {
    let file = match locate_file() {
        Err(_) if named.is_none() => return Ok(None),
        path => ContextsFile::read(path?)?,
    };
    let name = named.or(file.current.as_deref());
    name.map(|name| Ok((name.to_owned(), file.context(name)?.clone())))
        .transpose()
}

pub(crate) fn run(flags: &Context, format: Format, command: ContextCommand) -> Result<(), Failure> {
    let mut file = ContextsFile::read(locate_file()?)?;
    let done = match command {
        ContextCommand::List => return file.print_contexts(format),
        ContextCommand::Add { name } => {
            if file.contexts.is_empty() {
                file.current = Some(name.clone());
            }
            let old = file.contexts.insert(name.clone(), prepare_context(flags)?);
            format!(
                "context {name} is {}; ",
                old.map_or("added", |_| "replaced")
            )
        }
        ContextCommand::Use { name, none } => {
            name.as_deref().map(|name| file.context(name)).transpose()?;
            file.current = name.filter(|_| !none);
            String::new()
        }
    };
    file.write()
        .map_err(Failure::io(format!("writing {}", file.path.display())))?;
    for variable in ["HUNTLOG_ENDPOINTS", "HUNTLOG_CONTEXT"] {
        if file.current.is_some() && env::var_os(variable).is_some_and(|it| !it.is_empty()) {
            output::warn(&[format!(
                "the current context is not used while {variable} is set"
            )]);
        }
    }
    match (format, &file.current) {
        (Format::Json, _) => file.print_contexts(format),
        (_, Some(name)) => output::line(&format!("{done}the current context is {name}")),
        (_, None) => output::line(&format!("{done}no context is current")),
    }
}

/// Checks `flags` without calling a node, and makes their paths absolute. Symbolic links stay
/// as they are, since a renewal can swap them.
fn prepare_context(flags: &Context) -> Result<Context, Failure> {
    let Destination {
        mut context,
        options,
        ..
    } = Destination::read(flags.clone(), ClientOptions::default())?;
    for endpoint in &context.endpoints {
        only(endpoint, &options)?;
    }
    let files = [
        &mut context.tls_ca,
        &mut context.tls_cert,
        &mut context.tls_key,
        &mut context.token_file,
    ];
    for path in files.into_iter().flatten() {
        *path = std::path::absolute(&path).map_err(Failure::input("the current directory"))?;
    }
    Ok(context)
}
