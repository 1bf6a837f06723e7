//! `huntctl context`.

use crate::nodes::only;
use huntlog_client::ClientOptions;
use serde_json::json;

use super::args::ContextCommand;
use crate::context::{Context, ContextsFile, locate_file};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

const COLUMNS: &[(&str, &str)] = &[
    ("NAME", "name"),
    ("CURRENT", "current"),
    ("ENDPOINTS", "endpoints"),
    ("CA", "tls_ca"),
    ("CERTIFICATE", "tls_cert"),
    ("TOKEN FILE", "token_file"),
];

fn print_contexts(file: &ContextsFile, format: Format) -> Result<(), Failure> {
    let rows = file.contexts.iter().map(|(name, context)| {
        let mut row = json!(context);
        row["name"] = json!(name);
        row["current"] = json!(file.current.as_ref() == Some(name));
        row
    });
    output::rows(format, COLUMNS, rows.collect())
}

pub(crate) fn run(flags: &Context, format: Format, command: ContextCommand) -> Result<(), Failure> {
    let mut file = ContextsFile::read(locate_file()?)?;
    let done = match command {
        ContextCommand::List => return print_contexts(&file, format),
        ContextCommand::Add { name } => {
            if file.contexts.is_empty() {
                file.current = Some(name.clone());
            }
            let mut context = flags.clone();
            context.fill_from(file.contexts.get(&name).cloned().unwrap_or_default());
            let old = file
                .contexts
                .insert(name.clone(), prepare_context(context)?);
            format!("context {name} is {}; ", old.map_or("added", |_| "updated"))
        }
        ContextCommand::Use { name, none } => {
            name.as_deref().map(|name| file.context(name)).transpose()?;
            file.current = name.filter(|_| !none);
            String::new()
        }
    };
    file.save()?;
    match (format, &file.current) {
        (Format::Json, _) => print_contexts(&file, format),
        (_, Some(name)) => output::line(&format!("{done}the current context is {name}")),
        (_, None) => output::line(&format!("{done}no context is current")),
    }
}

/// Checks `context` without calling a node, and makes its paths absolute. Symbolic links stay
/// as they are, since a renewal can swap them.
fn prepare_context(context: Context) -> Result<Context, Failure> {
    let Destination {
        mut context,
        options,
        ..
    } = Destination::read(context, ClientOptions::default())?;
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
        *path = std::path::absolute(&path).map_err(Failure::input(path))?;
    }
    Ok(context)
}
