//! The commented configuration file, for `huntlog-node config init` and `cluster-configs/reference.toml`.

use super::keys::{KEYS, Key};

/// The introduction of a commented file and of the configuration's reference.
pub const ABOUT: &str = "Each key can also be set by an environment variable or by a flag of \
    `huntlog-node run`: for example, `HUNTLOG_RAFT__HEARTBEAT_MS=30` or `--raft-heartbeat-ms=30`. \
    Flags override variables, variables override the file, and the file overrides the defaults. \
    `huntlog-node check FILE...` validates configuration files.";

/// The example for `cluster.initial_members`, whose default is an error when it is written out.
const MEMBERS_EXAMPLE: &str =
    r#"[{ id = 1, peer_address = "127.0.0.1:7651", client_address = "127.0.0.1:7650" }]"#;

/// Returns a configuration file with every key and its description. A key for which `value_of`
/// returns no TOML is commented out.
pub fn commented(value_of: impl Fn(&Key) -> Option<String>) -> String {
    let mut file = wrap("# ", ABOUT);
    let mut current = "";
    for key in KEYS {
        let (section, name) = key.path.split_once('.').expect("a path has a section");
        if std::mem::replace(&mut current, section) != section {
            file += &format!("\n[{section}]");
        }
        let default = (key.default)();
        let note = (default.as_ref()).map_or("Required.".into(), |it| format!("Default: {it}"));
        let setting = match value_of(key) {
            Some(value) => format!("{name} = {value}"),
            None if name == "initial_members" => format!("#{name} = {MEMBERS_EXAMPLE}"),
            None => format!("#{name} = {}", default.unwrap_or_default()),
        };
        file += &format!("\n{}# {note}\n{setting}\n", wrap("# ", key.help));
    }
    file
}

/// Fills lines of at most 100 columns, each of which starts with `prefix`.
pub fn wrap(prefix: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < 100 => *line += &format!(" {word}"),
            _ => lines.push(format!("{prefix}{word}")),
        }
    }
    lines.join("\n") + "\n"
}
