//! Tokens, for callers that have no certificate.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use huntlog_access::{TOKEN_PREFIX, hash_token};
use huntlog_client::Token;
use serde_json::json;

use super::args::TokenCommand;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The maximum number of bytes to read from a token file, which could be an endless device.
const FILE_BYTES_MAX: u64 = 4_096;

pub(crate) fn run(format: Format, command: TokenCommand) -> Result<(), Failure> {
    let TokenCommand::New { name, out } = command;
    // rand's default generator is a CSPRNG that the operating system seeds.
    let token = format!("{TOKEN_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hex::encode(hash_token(&token));
    if let Some(path) = &out {
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        file.and_then(|mut file| writeln!(file, "{token}"))
            .map_err(|error| {
                Failure::Usage(format!(
                    "{}: it cannot be made ({error}); name a new file with --out",
                    path.display()
                ))
            })?;
    }
    let file = out.as_deref().map(Path::to_string_lossy);
    if format == Format::Json {
        let token = file.is_none().then_some(token);
        return output::json(
            &json!({"name": name, "token": token, "file": file, "token_sha256": hash}),
        );
    }
    output::lines(&match file {
        Some(file) => format!("# The token is in {file}."),
        None => format!("# The token, which is not shown again:\n{token}"),
    })?;
    output::lines(&format!(
        "# In the nodes' access file, under name = \"{name}\":\ntoken_sha256 = [\"{hash}\"]"
    ))
}

/// Reads the token in the file at `path`. No error quotes a token.
pub(super) fn read_token(path: &Path) -> Result<String, Failure> {
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX)));
    let path = path.to_string_lossy();
    Err(Failure::Usage(match text {
        Ok(text) => match Token::new(&text) {
            Ok(_) => return Ok(text.trim().to_owned()),
            Err(_) => format!(
                "{path}: it has to hold a token and nothing else, as `huntctl token new --out` writes it"
            ),
        },
        Err(_) if path.starts_with(TOKEN_PREFIX) => {
            "--token-file takes a file that holds the token, not the token itself".to_owned()
        }
        Err(error) => {
            format!("{path}: it cannot be read ({error}); check the path and its permissions")
        }
    }))
}
