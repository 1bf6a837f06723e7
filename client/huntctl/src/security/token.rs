//! Tokens, for callers that have no certificate.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use huntlog_access::{TOKEN_PREFIX, TokenHash, add_token, hash_token, token_lines};
use huntlog_util::path::inherit_owner;
use serde_json::json;
use tempfile::NamedTempFile;

use super::args::TokenCommand;
use crate::failure::Failure;
use crate::output::{self, Format};

pub(crate) fn run(format: Format, command: TokenCommand) -> Result<(), Failure> {
    let TokenCommand::New { name, access, out } = command;
    // rand's default generator is a CSPRNG that the operating system seeds.
    let token = format!("{TOKEN_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hash_token(&token);

    // The access file changes last, so that it never has the hash of a token that nobody has.
    let edited = access
        .as_deref()
        .map(|path| stage_edit(path, &name, &hash))
        .transpose()?;
    if let Some(path) = &out {
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        file.and_then(|mut file| writeln!(file, "{token}"))
            .and_then(|()| inherit_owner(path))
            .map_err(|error| {
                Failure::Usage(format!(
                    "{}: it cannot be created ({error}); name a new file with --out",
                    path.display()
                ))
            })?;
    }
    if let Some((staged, path)) = edited {
        let context = format!("replacing {}; the token is not valid", path.display());
        staged
            .persist(path)
            .map_err(|failed| Failure::io(context)(failed.error))?;
    }

    let file = out.as_deref().map(Path::to_string_lossy);
    if format == Format::Json {
        let token = file.is_none().then_some(token);
        return output::json(
            &json!({"name": name, "token": token, "file": file, "token_sha256": hex::encode(hash)}),
        );
    }
    output::lines(&match file {
        Some(file) => format!("# The token is in {file}."),
        None => format!("# The token, which is not shown again:\n{token}"),
    })?;
    output::lines(&match access {
        Some(path) => format!(
            "# {} now gives it to `{name}`. Copy that file to every node.",
            path.display()
        ),
        None => token_lines(&name, &hash),
    })
}

/// Writes the access file with the new token beside the old one, with the same owner and mode.
/// Returns it with the path to rename it to: a node must never read half a file.
fn stage_edit(
    path: &Path,
    name: &str,
    hash: &TokenHash,
) -> Result<(NamedTempFile, PathBuf), Failure> {
    let text = add_token(path, name, hash).map_err(|error| Failure::Usage(error.to_string()))?;
    let stage = || {
        let (target, old) = (path.canonicalize()?, path.metadata()?);
        let mut staged = NamedTempFile::new_in(target.with_file_name("."))?;
        staged.write_all(text.as_bytes())?;
        fchown(staged.as_file(), Some(old.uid()), Some(old.gid()))?;
        staged.as_file().set_permissions(old.permissions())?;
        staged.as_file().sync_all()?;
        Ok((staged, target))
    };
    stage().map_err(Failure::io(format!("writing a new {}", path.display())))
}
