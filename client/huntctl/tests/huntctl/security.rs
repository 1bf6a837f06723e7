//! Tests of the commands for certificates, tokens, contexts and access files.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};

use serde_json::{Value, json};
use tempfile::TempDir;

const CONTEXTS: &str = "huntlog/contexts.toml";
const ADMIN: &str = "--tls-ca certs/ca.pem --tls-cert certs/admin.pem --tls-key certs/admin.key";

/// A user's directory, in which `cert init` has run.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().expect("a directory"));
        let dir = home.0.path().canonicalize().expect("it exists");
        let key = format!("key = \"{}/certs/node1.key\"", dir.display());
        home.expect("cert init --node 1=one,10.0.0.1", 0, &key);
        home
    }

    /// Runs huntctl, checks its exit code and that it prints `words`, and returns its output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) -> String {
        let mut command = crate::isolated_huntctl().into_std();
        command
            .current_dir(&self.0)
            .env("XDG_CONFIG_HOME", self.0.path());
        let output = command.args(line.split(' ')).output().expect("it starts");
        let [out, error] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("UTF-8"));
        assert_eq!(output.status.code(), Some(code), "{line}: {out}{error}");
        assert!(
            out.contains(words) || error.contains(words),
            "{line}: {out}{error}"
        );
        out
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.expect(&format!("{line} -o json"), 0, "")).expect("JSON")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).expect(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect(file);
    }

    fn mode(&self, file: &str) -> u32 {
        fs::metadata(self.0.path().join(file))
            .expect(file)
            .permissions()
            .mode()
            & 0o777
    }
}

#[test]
fn wrong_input_is_explained_and_changes_no_file() {
    let home = Home::new();
    home.write("certs/old-ca.pem", &home.read("certs/ca.pem"));
    let files = || {
        ["ca.key", "node1.key", "admin.key", "old-ca.pem"]
            .map(|it| home.read(&format!("certs/{it}")))
    };
    let before = files();
    for (line, words) in [
        ("cert init --node 2=two", "ca.pem exists"),
        ("cert init --dir new --node 0=a", "an id above 0"),
        ("cert init --dir new --node 1=a --node 1=b", "given twice"),
        ("cert init --dir new --node 1=a:7650", "without a port"),
        ("cert issue client/CA --force", "another name"),
        ("cert issue client/node1 --force", "another name"),
        ("cert issue client/../certs/ca --force", "a name has"),
        ("cert issue client/old-ca --force", "move it away"),
        ("cert issue client/admin", "give --force"),
        ("cert issue client/a --host a", "leave --host out"),
        ("cert issue client/a --dir new", "new/ca.pem is missing"),
        ("cert issue node/2 --force", "give --host"),
        ("cert show certs/ca.key", "holds no certificate"),
        ("cert check localhost:1", "give --tls-ca"),
        ("token new a --out certs/ca.key", "name a new file"),
        ("hunt list --tls-cert certs/admin.pem", "give --tls-key"),
        ("hunt list --token-file certs/ca.key", "nothing else"),
        ("hunt list --token-file hlt_00", "not the token itself"),
        ("hunt list --context a", "no context `a`"),
        ("context add a --tls-ca gone", "gone: it cannot be read"),
        ("context use a", "no context `a`"),
    ] {
        home.expect(line, 2, words);
    }
    assert_eq!(files(), before);
    assert!(!home.0.path().join("new").exists());
}

#[test]
fn remote_destinations_are_refused() {
    let home = Home::new();
    for line in [
        "cert init --node 1=a --dir",
        "cert issue client/a --dir",
        "token new a --out",
        "token new admin --access",
        "debug bundle",
        "manual",
        "plan load.toml --write",
        "plan load.toml --plot",
        "plan load.toml --verify --spawn 1 --spawn-dir",
        "hunt history h --plot",
        "play --ledger",
        "play --signal-at 1% --signal-file",
        "bench disk",
        "bench append --spawn 1 --spawn-dir",
        "bench profile --spawn 3 --out",
    ] {
        for remote in ["s3://bucket/path", "ops@vault:path"] {
            home.expect(&format!("{line} {remote}"), 2, "looks remote");
        }
    }
    let made = home.json("token new a --out ./ops@vault:path");
    let file = made["file"].as_str().expect("a path");
    assert!(file.starts_with('/'), "{file}");
    assert_eq!(home.read(file), home.read("ops@vault:path"));
}

#[test]
#[ignore = "needs root: scripts/test --ci"]
fn root_leaves_files_readable_to_the_service_user() {
    const SERVICE: u32 = 7650;
    let home = Home::new();
    let path = |file: &str| home.0.path().join(file);
    let owner = |file: &str| fs::metadata(path(file)).map(|it| (it.uid(), it.gid())).ok();

    // A key in root's directory, which the service reads through its group.
    let key = "certs/node1.key";
    chown(path(key), None, Some(SERVICE)).expect("given");
    fs::set_permissions(path(key), fs::Permissions::from_mode(0o640)).expect("set");
    home.expect("cert issue node/1 --force", 0, "");
    assert_eq!((owner(key), home.mode(key)), (Some((0, SERVICE)), 0o640));

    // New files in the service's directory.
    chown(&home.0, Some(SERVICE), Some(SERVICE)).expect("given");
    home.expect("cert init --node 1=one --dir a/b", 0, "");
    home.expect("cert issue client/game --dir a/b", 0, "");
    home.expect("token new admin --access a/b/access.toml --out t", 0, "");
    home.expect("context add a --token-file t", 0, "");
    let files = ["a/b/node1.key", "a/b/game.key", "a/b/access.toml"];
    for file in files.into_iter().chain(["a", "t", CONTEXTS]) {
        assert_eq!(owner(file), Some((SERVICE, SERVICE)), "{file}");
    }
}

#[test]
fn a_renewed_certificate_keeps_its_hosts() {
    let home = Home::new();
    let old = home.read("certs/node1.pem");
    home.expect("cert issue node/1 --force", 0, "certs/node1.key");
    assert_ne!(home.read("certs/node1.pem"), old);
    let shown = &home.json("cert show certs/node1.pem")[0];
    assert_eq!(shown["holder"], "node/1");
    assert_eq!(shown["hosts"], json!(["one", "10.0.0.1"]));
    assert_eq!(home.mode("certs/node1.key"), 0o600);
}

#[test]
fn a_token_stays_in_its_own_private_file() {
    let home = Home::new();
    let printed = home.expect("token new a --out token", 0, "token_sha256");
    let token = home.read("token").trim().to_owned();
    assert_eq!(token.strip_prefix("hlt_").map(str::len), Some(64));
    assert!(printed.contains(&hex::encode(huntlog_access::hash_token(&token))));
    let added = home.json("context add a --token-file token");
    assert!(
        added[0]["token_file"]
            .as_str()
            .expect("a path")
            .starts_with('/')
    );
    assert!(!(printed + &home.read(CONTEXTS)).contains(&token));
    assert_eq!([home.mode("token"), home.mode(CONTEXTS)], [0o600; 2]);
    home.expect("node reload --node localhost:1", 2, "not an endpoint");
}

#[test]
fn a_context_keeps_its_credentials_when_its_endpoints_change() {
    let home = Home::new();
    let tls = "--tls-ca certs/ca.pem --tls-cert certs/admin.pem --tls-key certs/admin.key";
    let mut expected = home.json(&format!("context add a --endpoints 127.0.0.1:1 {tls}"));
    expected[0]["endpoints"] = json!(["127.0.0.1:2"]);
    assert_eq!(home.json("context add a --endpoints 127.0.0.1:2"), expected);
}

#[test]
fn a_context_applies_only_to_the_intended_commands() {
    let home = Home::new();
    home.expect("token new a --out token", 0, "");
    home.expect(
        "context add a --endpoints 127.0.0.1:1 --token-file token",
        0,
        "current context is a",
    );
    home.expect(
        "context add b --endpoints 127.0.0.1:2",
        0,
        "current context is a",
    );
    // Corrupt the token file, so that every command that would send the token fails.
    home.write("token", "");
    let status = |flags: &str, code, words| {
        home.expect(
            format!("cluster status --timeout 50ms {flags}").trim(),
            code,
            words,
        )
    };
    status("", 2, "with the context a");
    status("--endpoints 127.0.0.1:3", 4, "127.0.0.1:3");
    status(
        "--endpoints 127.0.0.1:3 --context a",
        2,
        "with the context a",
    );
    status(ADMIN, 4, "127.0.0.1:1");
    home.expect("context use b", 0, "current context is b");
    status("", 4, "127.0.0.1:2");
    home.expect("context use --none", 0, "no context is current");

    home.write(CONTEXTS, "\ncurrent = 1");
    status("", 2, "contexts.toml: line 2");
    for offline in [
        "cert issue client/a",
        "token new a",
        "access check certs/access.toml",
        "completions bash",
    ] {
        home.expect(offline, 0, "");
    }
}

#[test]
fn access_check_names_the_rule_that_decides() {
    let home = Home::new();
    let rules = "[[identity]]\nname = 'a'\nroles = ['producer']\nhunts = ['x*']\nsessions = ['s']\n\
        [[identity]]\nname = 'old'\nroles = []\nexpires = 2001-01-01T00:00:00Z";
    home.write("rules", rules);
    for (call, code, words) in [
        ("a --method appendstream", 0, "the role `producer`"),
        ("a --method GetStatus", 0, "needs no role"),
        ("a --method Read", 3, "needs the role `reader`"),
        ("a --method PeerService/AppendStream", 3, "is not a node"),
        ("a --method Stream", 2, "no such method"),
        ("a --hunt x1", 0, "`x*` in `hunts`"),
        ("a --hunt y", 3, "nothing in `hunts`"),
        ("a --hunt x1 --session t", 3, "nothing in `sessions`"),
        ("old", 3, "expired on 2001"),
        ("b", 3, "not in the file"),
        ("local --method AddMember", 3, "has no role"),
    ] {
        home.expect(&format!("access check rules --as {call}"), code, words);
    }
    home.write("rules", &rules.replace("producer", "writer"));
    home.expect("access check rules", 2, "rules:3:10: unknown role");
}

#[test]
#[ignore = "needs huntlog-node: scripts/test --ci"]
fn a_cluster_spawned_with_tls_needs_none_of_the_users_credentials() {
    let bench =
        "bench connect --connections 20 --spawn 3 --spawn-tls --context gone --token-file gone";
    assert_eq!(Home::new().json(bench)["figures"]["connected"], 20.0);
}

#[test]
fn a_token_is_assigned_to_the_identity_it_was_created_for() {
    let home = Home::new();
    let (file, check) = ("certs/access.toml", "access check certs/access.toml");
    let fresh = home.read(file);
    home.write(
        file,
        &(fresh.clone() + &home.expect("token new board --out t0", 0, "")),
    );
    home.expect(check, 2, "made for `board`, but is listed under `admin`");
    home.expect(
        "token new admin --access certs/access.toml",
        2,
        "made for `board`",
    );

    let with_board =
        format!("[[identity]]\nname = 'board' # a screen\nroles = ['public']\n{fresh}");
    let inline = "identity = [{ name = 'board', roles = [] }, { roles = ['admin'], name = 'z' }]";
    for text in [
        &with_board,
        &format!("\u{feff}{}", with_board.replace('\n', "\r\n")),
        inline,
    ] {
        home.write(file, text);
        let mode = home.mode(file);
        home.expect(
            "token new nobody --access certs/access.toml --out t1",
            2,
            "no identity `nobody`",
        );
        home.expect(
            "token new board --access certs/access.toml --out t0",
            2,
            "name a new file",
        );
        assert!(home.read(file) == *text && !home.0.path().join("t1").exists());

        let made = [(); 2].map(|()| home.json("token new board --access certs/access.toml"));
        let mut hashes = made.map(|it| it["token_sha256"].as_str().expect("a hash").to_owned());
        hashes.sort();
        for identity in home.json(check)["identities"].as_array().expect("a list") {
            let own = if identity["name"] == "board" {
                &hashes[..]
            } else {
                &[]
            };
            assert_eq!(identity["token_sha256"], json!(own));
        }
        home.expect(check, 0, &hashes[0][..8]);
        let kept = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        assert!(home.read(file).starts_with(&kept[..28]) && home.mode(file) == mode);
    }
    let listed = format!("  '{}', # phone\n]\n", "a".repeat(64));
    let head = "[[identity]]\nname = 'a'\nroles = []\n";
    let add = "token new a --access certs/access.toml";
    home.write(file, &format!("{head}token_sha256 = [\n{listed}"));
    home.expect(add, 0, "");
    assert!(home.read(file).ends_with(&format!("\n{listed}")));
    let stale = "# In the nodes' access file, under name = \"b\":";
    home.write(file, &format!("{head}{stale}\ntoken_sha256 = []\n"));
    home.expect(add, 2, "made for `b`");

    home.write(file, "[[identity]]\nname = 'a'\nroles = []");
    home.expect(check, 0, "nobody can administer");
}
