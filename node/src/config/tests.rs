//! Tests of loading a configuration from what an operator provides: files, variables,
//! flags.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use super::*;

const SOUND: &str = r#"[node]
id = 1
data_dir = "data/node1"

[cluster]
name = "harbour"
initial_members = [
    { id = 1, peer_address = "127.0.0.1:7651", client_address = "127.0.0.1:7650" },
    { id = 2, peer_address = "127.0.0.1:7661", client_address = "127.0.0.1:7660" },
    { id = 3, peer_address = "127.0.0.1:7671", client_address = "127.0.0.1:7670" },
]
"#;

/// The sections that TLS needs. Loading a configuration does not open their files.
const TLS: &str = "[tls]\ncert = 'a'\nkey = 'b'\nca = 'c'\n[security]\naccess_file = 'd'\n";

/// A configuration file in a directory of its own.
struct Setting {
    directory: tempfile::TempDir,
    environment: Vec<(OsString, OsString)>,
    flags: Vec<(&'static str, String)>,
}

impl Setting {
    fn new(text: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join("node.toml"), text).expect("writes");
        Self {
            directory,
            environment: Vec::new(),
            flags: Vec::new(),
        }
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    fn flag(mut self, key: &'static str, value: &str) -> Self {
        self.flags.push((key, value.to_owned()));
        self
    }

    fn load(&self) -> Result<Loaded, Faults> {
        Config::load(&Sources {
            file: self.directory.path().join("node.toml"),
            environment: self.environment.clone(),
            flags: self.flags.clone(),
        })
    }

    fn config(&self) -> Config {
        self.load().expect("sound").config
    }

    /// Returns each fault on a line, with the file's directory left out.
    fn faults(&self) -> Vec<String> {
        let Faults(faults) = self.load().expect_err("faults");
        lines(&faults, self.directory.path())
    }

    fn warnings(&self) -> Vec<String> {
        lines(&self.load().expect("sound").warnings, self.directory.path())
    }
}

fn lines(faults: &[Fault], directory: &Path) -> Vec<String> {
    let prefix = format!("{}/", directory.display());
    faults
        .iter()
        .map(|fault| fault.to_string().replace(&prefix, ""))
        .collect()
}

fn this_member(config: &Config) -> &Member {
    let members = &config.cluster.initial_members;
    let this = members.iter().find(|member| member.id == config.node.id);
    this.expect("listed")
}

/// Returns [`SOUND`] with one text replaced.
fn with(from: &str, to: &str) -> Setting {
    assert!(SOUND.contains(from), "{from}");
    Setting::new(&SOUND.replacen(from, to, 1))
}

/// Returns [`SOUND`] with `more` appended.
fn plus(more: &str) -> Setting {
    Setting::new(&format!("{SOUND}{more}"))
}

#[test]
fn unset_keys_have_their_defaults() {
    let setting = Setting::new(SOUND);
    let config = setting.config();
    assert_eq!(setting.warnings(), [""; 0]);
    assert_eq!(config.listen.client, "127.0.0.1:7650".parse().expect("one"));
    assert_eq!(config.listen.admin, "127.0.0.1:7652".parse().expect("one"));
    assert!(!config.listen.metrics_open && !config.security.insecure);
    assert_eq!(config.tls.mode_in_force(), TlsMode::Off);
    assert_eq!(config.security.clients, ClientProof::CertificateOrToken);
    assert_eq!(config.audit_path(), Path::new("data/node1/audit.log"));
    assert_eq!(config.raft.heartbeat_ms, 30);
    assert_eq!(config.raft.election_min_ms, 100);
    assert_eq!(config.raft.election_max_ms, 200);
    assert_eq!(config.snapshot.every_bytes, 256 << 20);
    assert_eq!(config.snapshot.every_seconds, 600);
    assert_eq!(config.retention.max_age_seconds, 0);
    assert_eq!(config.retention.max_bytes, 0);
    assert_eq!(config.log.format, LogFormat::Auto);
    assert_eq!(config.cluster.initial_members[0].peer_address.port(), 7651);
}

#[test]
fn an_unknown_key_gets_a_suggestion() {
    assert_eq!(
        plus("\n[raft]\n  hartbeat_ms = 50\n").faults(),
        [
            "node.toml:14:3: error: there is no key raft.hartbeat_ms; did you mean raft.heartbeat_ms?"
        ]
    );
    assert_eq!(
        plus("[log]\ncolour = true\n").faults(),
        [
            "node.toml:13:1: error: there is no key log.colour; expected one of log.level, log.format, log.slow_request_ms"
        ]
    );
    assert_eq!(
        plus("[log]\ndata_dir = \"x\"\n").faults(),
        ["node.toml:13:1: error: there is no key log.data_dir; did you mean node.data_dir?"]
    );
    assert_eq!(
        Setting::new(&format!("heartbeat_ms = 9\n{SOUND}")).faults(),
        ["node.toml:1:1: error: there is no key heartbeat_ms; did you mean raft.heartbeat_ms?"]
    );
}

#[test]
fn an_unknown_section_gets_a_suggestion() {
    assert_eq!(
        plus("[snapshots]\nevery_bytes = 1\n").faults(),
        ["node.toml:12:2: error: there is no section [snapshots]; did you mean [snapshot]?"]
    );
    assert_eq!(
        plus("[encryption]\n").faults(),
        [
            "node.toml:12:2: error: there is no section [encryption]; expected one of [node], [cluster], [listen], [tls], [security], [audit], [http], [admin], [raft], [snapshot], [retention], [log]"
        ]
    );
}

#[test]
fn a_type_error_names_the_expected_type() {
    assert_eq!(
        plus("[raft]\nheartbeat_ms = \"50\"\nelection_min_ms = 1.5\n").faults(),
        [
            "node.toml:13:16: error: raft.heartbeat_ms must be a whole number without quotes, not \"50\"",
            "node.toml:14:19: error: raft.election_min_ms must be a whole number from 5 to 60000, not a float",
        ]
    );
    assert_eq!(
        with("\"harbour\"", "7").faults(),
        ["node.toml:6:8: error: cluster.name must be a string in quotes, not 7"]
    );
    assert_eq!(
        Setting::new("node = 1\n").faults()[0],
        "node.toml:1:1: error: node must be a section: write [node]"
    );
    let members = SOUND.find("initial_members").expect("there");
    assert_eq!(
        Setting::new(&format!("{}initial_members = 3\n", &SOUND[..members])).faults(),
        ["node.toml:7:19: error: cluster.initial_members must be an array of members, not 3"]
    );
}

#[test]
fn all_faults_are_reported_in_file_order() {
    let text = r#"
[node]
id = 0
data_dir = ""

[cluster]
name = "the harbour"
initial_members = [
    { id = 1, peer_address = "node1", client_adress = "127.0.0.1:7650" },
    { id = 1, peer_address = "0.0.0.0:7661", client_address = "node1:7650" },
    { id = 2, peer_address = "node2:7651", client_address = "node2:7651" },
]

[listen]
client = "localhost:7650"
admin = "127.0.0.1:7651"

[raft]
heartbeat_ms = 200
election_max_ms = 100

[log]
level = "verbose"
format = "jsn"
"#;
    assert_eq!(
        Setting::new(text).faults(),
        [
            "node.toml:3:6: error: node.id must be a whole number from 1 to 9223372036854775807, not 0",
            "node.toml:4:12: error: node.data_dir must be the path of a directory, not \"\"",
            "node.toml:7:8: error: cluster.name must be 1 to 64 ASCII letters, digits, '.', '_' or '-', starting with a letter or digit, not \"the harbour\"",
            "node.toml:9:5: error: cluster.initial_members[0].client_address is not set; every member needs an id, a peer_address and a client_address",
            "node.toml:9:30: error: cluster.initial_members[0].peer_address must be a host:port that other machines can connect to, not \"node1\" (the port is missing)",
            "node.toml:9:39: error: there is no key cluster.initial_members[0].client_adress; did you mean cluster.initial_members[0].client_address?",
            "node.toml:10:12: error: cluster.initial_members[1].id is 1, the same as cluster.initial_members[0].id; it must be unique",
            "node.toml:10:30: error: cluster.initial_members[1].peer_address must be a host:port that other machines can connect to, not \"0.0.0.0:7661\" (a wildcard address is only valid for listening)",
            "node.toml:11:61: error: cluster.initial_members[2].client_address is node2:7651, the same as cluster.initial_members[2].peer_address; it must be unique",
            "node.toml:15:10: error: listen.client must be an IP address and a port such as 127.0.0.1:7650, 0.0.0.0:7650 or [::1]:7650, not \"localhost:7650\"",
            "node.toml:16:9: error: listen.admin and listen.peer are both 127.0.0.1:7651; give each its own port",
            "node.toml:19:16: error: raft.election_min_ms (100) must be at least twice raft.heartbeat_ms (200), or one late heartbeat starts an election; use 400 or more",
            "node.toml:20:19: error: raft.election_min_ms (100) must be below raft.election_max_ms (100), because a random timeout between them avoids split votes",
            "node.toml:23:9: error: log.level must be error, warn, info, debug, trace, or a filter such as info,openraft=debug, not \"verbose\" (\"verbose\" is not a log level)",
            "node.toml:24:10: error: log.format must be one of auto, human, json, not \"jsn\"",
        ]
    );
}

#[test]
fn a_missing_required_key_is_reported_at_its_section() {
    assert_eq!(
        Setting::new("[node]\n[cluster]\nname = \"harbour\"\n").faults(),
        [
            "node.toml:1:2: error: node.id is not set; choose an ID that no other node of the cluster has ever used",
            "node.toml:1:2: error: node.data_dir is not set; choose a directory that only this node uses",
        ]
    );
    let faults = Setting::new("# nothing\n").faults();
    assert_eq!(faults.len(), 3, "{faults:?}");
    assert!(
        faults
            .iter()
            .all(|fault| fault.starts_with("node.toml:2:1: error: "))
    );
}

#[test]
fn invalid_toml_reports_only_syntax_errors() {
    let faults = with("id = 1", "id = = 1\nid").faults();
    assert!(!faults.is_empty());
    for fault in &faults {
        assert!(fault.contains("error: not valid TOML: "), "{fault}");
    }
    assert!(faults[0].starts_with("node.toml:2:"), "{faults:?}");

    let faults = with("data_dir", "id = 2\ndata_dir").faults();
    assert_eq!(
        faults,
        ["node.toml:3:1: error: not valid TOML: duplicate key"]
    );
}

/// Control sequences are escaped as well, so that no terminal executes them.
#[test]
fn invalid_utf8_is_located_and_control_characters_are_escaped() {
    let setting = Setting::new("");
    let path = setting.directory.path().join("node.toml");
    fs::write(path, b"[node]\nid = \"\xff\"\n").expect("writes");
    let faults = setting.faults();
    let wanted = "cannot be read (line 2, column 7: this is not UTF-8; save it as UTF-8)";
    assert!(
        faults.len() == 1 && faults[0].ends_with(wanted),
        "{faults:?}"
    );
    let faults = with("name = \"harbour\"", "name = \"a\\u001b[2J\"").faults();
    assert_eq!(faults.len(), 1, "{faults:?}");
    assert!(faults[0].ends_with("not \"a\\u{1b}[2J\""), "{faults:?}");
}

#[test]
fn integer_overflow_is_reported_as_out_of_range() {
    for number in [
        "99999999999999999999999999999999999999999999",
        "-1",
        "0x1_0000_0000",
    ] {
        let faults = plus(&format!("[raft]\nheartbeat_ms = {number}\n")).faults();
        assert_eq!(faults.len(), 1, "{faults:?}");
        assert!(
            faults[0].starts_with(
                "node.toml:13:16: error: raft.heartbeat_ms must be a whole number from 5 to 60000"
            ),
            "{faults:?}"
        );
    }
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let load = |file: PathBuf| {
        let (environment, flags) = (Vec::new(), Vec::new());
        let sources = Sources {
            file,
            environment,
            flags,
        };
        let Faults(faults) = Config::load(&sources).expect_err("not readable");
        assert_eq!(faults.len(), 1, "{faults:?}");
        faults[0].to_string()
    };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("node.toml");
    assert!(load(path.clone()).contains("node.toml: error: cannot be read ("));
    fs::write(&path, vec![b'#'; (1 << 20) + 1]).expect("writes");
    assert!(load(path).contains("it is larger than the limit of 1 MiB"));
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let text = "[raft]\nheartbeat_ms = 45\n";
    let heartbeat = |setting: Setting| setting.config().raft.heartbeat_ms;
    assert_eq!(heartbeat(plus("")), 30);
    assert_eq!(heartbeat(plus(text)), 45);
    let variable = "HUNTLOG_RAFT__HEARTBEAT_MS";
    assert_eq!(heartbeat(plus(text).variable(variable, "40")), 40);
    let flagged = plus(text)
        .variable(variable, "40")
        .flag("raft.heartbeat_ms", "50");
    assert_eq!(heartbeat(flagged), 50);
}

#[test]
fn every_key_can_be_set_by_variable_and_by_flag() {
    let members = "[{id=4,peer_address='a:1',client_address='a:2'}]";
    let values = [
        "4",
        "/data",
        "rack-1",
        "default,gps",
        "134217728",
        "quay",
        members,
        "12",
        "30",
        "127.0.0.1:1",
        "127.0.0.1:2",
        "127.0.0.1:3",
        "true",
        "permissive",
        "node.pem",
        "node.key",
        "ca.pem",
        "peer.pem",
        "peer.key",
        "peer-ca.pem",
        "true",
        "access.toml",
        "certificate",
        "/audit.log",
        "true",
        "api.example",
        "a.example,B.example",
        "10",
        "20",
        "40",
        "7",
        "3",
        "1048576",
        "5",
        "86400",
        "1073741824",
        "debug",
        "json",
        "250",
    ];
    let mut by_variable = Setting::new("");
    let mut by_flag = Setting::new("");
    assert_eq!(KEYS.len(), values.len());
    for (key, value) in KEYS.iter().zip(values) {
        by_variable = by_variable.variable(&variable(key.path), value);
        by_flag = by_flag.flag(key.path, value);
    }
    let config = by_variable.config();
    assert_eq!(config, by_flag.config());
    assert_eq!(config.node.id, 4);
    assert_eq!(config.node.data_dir, Path::new("/data"));
    assert_eq!(config.node.zone, "rack-1");
    assert_eq!(config.node.pools, ["default", "gps"]);
    assert_eq!(config.cluster.name, "quay");
    assert_eq!(this_member(&config).client_address.to_string(), "a:2");
    assert_eq!(config.listen.admin.port(), 3);
    assert!(config.listen.metrics_open && config.security.insecure);
    assert_eq!(config.tls.mode_in_force(), TlsMode::Permissive);
    assert_eq!(config.tls.peer_ca, Path::new("peer-ca.pem"));
    assert_eq!(config.security.clients, ClientProof::Certificate);
    assert_eq!(config.audit_path(), Path::new("/audit.log"));
    assert_eq!(config.admin.hosts, ["a.example", "b.example"]);
    assert_eq!(config.raft.election_max_ms, 40);
    assert_eq!(config.cluster.partitions, 12);
    assert_eq!(config.raft.ignore_digests_through, 7);
    assert_eq!(config.snapshot.every_seconds, 5);
    assert_eq!(config.retention.max_age_seconds, 24 * 60 * 60);
    assert_eq!(config.retention.max_bytes, 1 << 30);
    assert_eq!(config.log.level, "debug".parse().expect("a level"));
    assert_eq!(config.log.format, LogFormat::Json);
}

#[test]
fn a_retention_of_less_than_two_segments_is_refused() {
    assert_eq!(
        plus("\n[retention]\nmax_bytes = 134217727\n")
            .faults()
            .len(),
        1
    );
    let least = plus("\n[retention]\nmax_bytes = 134217728\n").config();
    assert_eq!(least.retention.max_bytes, 128 << 20);
}

#[test]
fn faults_of_variables_and_flags_name_them() {
    let setting = Setting::new(SOUND)
        .variable("HUNTLOG_RAFT__HARTBEAT_MS", "1")
        .variable("HUNTLOG_LISTEN__CLIENT", "7650")
        .variable("HUNTLOG_ENDPOINTS", "another program's")
        .variable("PATH", "/bin")
        .flag("cluster.initial_members", "[{id=1]")
        .flag("raft.heartbeat_ms", "fast");
    let faults = setting.faults();
    assert_eq!(
        faults[..2],
        [
            "HUNTLOG_RAFT__HARTBEAT_MS: error: nothing reads this environment variable; did you mean HUNTLOG_RAFT__HEARTBEAT_MS?",
            "HUNTLOG_LISTEN__CLIENT: error: listen.client must be an IP address and a port such as 127.0.0.1:7650, 0.0.0.0:7650 or [::1]:7650, not \"7650\"",
        ]
    );
    // The rest of this message comes from the TOML parser.
    let syntax = "--cluster-initial-members: error: not valid TOML: ";
    assert!(faults[2].starts_with(syntax), "{faults:?}");
    assert_eq!(
        faults[3..],
        [
            "--raft-heartbeat-ms: error: raft.heartbeat_ms must be a whole number from 5 to 60000, not \"fast\""
        ]
    );
}

#[test]
fn unknown_environment_variables_cause_a_warning() {
    let loaded = Setting::new(SOUND)
        .variable("HUNTLOG_NODE_ID", "4")
        .variable("HUNTLOG_CONFG", "node.toml")
        .variable("HUNTLOG_CONFIG", "node.toml")
        .load()
        .expect("sound all the same");
    let warnings: Vec<_> = loaded.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "HUNTLOG_NODE_ID: warning: nothing reads this environment variable; did you mean HUNTLOG_NODE__ID?",
            "HUNTLOG_CONFG: warning: nothing reads this environment variable; did you mean HUNTLOG_CONFIG?",
        ]
    );
}

#[test]
fn a_node_outside_its_own_cluster_is_refused() {
    assert_eq!(
        with("id = 1", "id = 4").faults(),
        [
            "node.toml:2:6: error: node.id is 4, but cluster.initial_members has 1, 2, 3; set node.id to one of them, add this node to the list if the cluster is not formed yet, or remove the list and join with `huntctl member add`"
        ]
    );
}

#[test]
fn the_number_of_initial_voters_is_validated() {
    let members = |count: u16| {
        let list: String = (1..=count)
            .map(|id| {
                format!("{{id={id},peer_address=\"h{id}:7651\",client_address=\"h{id}:7650\"}},")
            })
            .collect();
        let text = format!(
            "[node]\nid = 1\ndata_dir = \"d\"\n[cluster]\nname = \"c\"\ninitial_members = [{list}]\n[listen]\nclient = \"0.0.0.0:7650\"\npeer = \"0.0.0.0:7651\"\n"
        );
        Setting::new(&text).flag("security.insecure", "true")
    };
    for count in [3, 5, 7] {
        assert_eq!(members(count).warnings(), [""; 0]);
    }
    for (count, part) in [
        (1, "a single node"),
        (2, "no more failures than 1"),
        (4, "than 3"),
    ] {
        let warnings = members(count).warnings();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0].contains("node.toml:6:19: warning: "),
            "{warnings:?}"
        );
        assert!(warnings[0].contains(part), "{warnings:?}");
    }
    assert!(members(0).faults()[0].contains("is empty"));
    assert!(members(9).faults()[0].contains("at most 7"));
}

#[test]
fn an_unreachable_advertised_address_causes_a_warning() {
    let far = SOUND.replace("127.0.0.1:765", "10.0.0.1:765");
    assert_eq!(
        Setting::new(&format!("{far}[listen]\nclient = \"0.0.0.0:9000\"\n"))
            .flag("security.insecure", "true")
            .warnings(),
        [
            "node.toml:12:2: warning: listen.peer is 127.0.0.1:7651, a loopback address, but the advertised address is 10.0.0.1:7651; listen on that address, or on 0.0.0.0",
            "node.toml:13:10: warning: listen.client is 0.0.0.0:9000, but the advertised address is 10.0.0.1:7650; use the same port unless it is forwarded",
        ]
    );
}

#[test]
fn a_non_loopback_port_needs_required_tls_or_the_insecure_setting() {
    for key in ["listen.client", "listen.peer", "listen.admin"] {
        plus("").flag(key, "[::1]:9000").config();
        for address in ["0.0.0.0:9000", "[::]:9000", "10.0.0.1:9000"] {
            let with_mode = |mode| plus(TLS).flag(key, address).flag("tls.mode", mode);
            for mode in ["auto", "required"] {
                assert_eq!(
                    with_mode(mode).config().tls.mode_in_force(),
                    TlsMode::Required
                );
            }
            for plain in [
                plus("").flag(key, address),
                with_mode("off"),
                with_mode("permissive"),
            ] {
                let faults = plain.faults().concat();
                for part in [key, "huntctl cert init", "security.insecure = true"] {
                    assert!(faults.contains(part), "{faults}");
                }
                plain.flag("security.insecure", "true").config();
            }
        }
    }
}

/// A forgotten setting never makes a node fall back to plaintext.
#[test]
fn missing_tls_files_are_named() {
    let all = ["tls.cert", "tls.key", "tls.ca", "security.access_file"];
    for (setting, missing) in [
        (plus("[tls]\nmode = 'required'\n"), &all[..]),
        (plus("[tls]\nmode = 'permissive'\n"), &all),
        (plus("[tls]\npeer_ca = 'a'\n"), &all),
        (plus("[tls]\ncert = 'a'\n"), &all[1..]),
        (plus(TLS).flag("tls.peer_cert", "e"), &["tls.peer_key"]),
        (plus(TLS).flag("tls.peer_key", "e"), &["tls.peer_cert"]),
    ] {
        let faults = setting.faults();
        assert_eq!(faults.len(), missing.len(), "{faults:?}");
        for key in missing {
            assert!(
                faults.concat().contains(&format!("{key} is not set")),
                "{faults:?}"
            );
        }
    }
    plus("[tls]\nmode = 'off'\ncert = 'a'\n").config();
}

#[test]
fn an_invalid_security_value_lists_the_valid_ones() {
    for (section, key, value, expected) in [
        ("tls", "mode", "'on'", "one of auto, off, permissive"),
        ("security", "insecure", "'true'", "true or false"),
        ("security", "clients", "'token'", "one of certificate_or"),
        ("listen", "metrics_open", "1", "true or false"),
        ("admin", "hosts", "'a.example'", "a list of host names"),
        ("admin", "hosts", "['*.example']", "a list of host names"),
        ("admin", "hosts", "['a:7652']", "a list of host names"),
    ] {
        let faults = plus(&format!("[{section}]\n{key} = {value}\n")).faults();
        let text = format!("{section}.{key} must be {expected}");
        assert!(
            matches!(&faults[..], [fault] if fault.contains(&text)),
            "{faults:?}"
        );
    }
}

#[test]
fn listeners_may_share_port_0_or_a_port_on_different_addresses() {
    plus("[listen]\nclient = \"127.0.0.1:0\"\npeer = \"127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\n")
        .config();
    plus("[listen]\nadmin = \"127.0.0.2:7651\"\n").config();
    let faults = plus("[listen]\nadmin = \"0.0.0.0:7651\"\n[security]\ninsecure = true\n").faults();
    assert!(
        faults[0].contains("listen.admin and listen.peer"),
        "{faults:?}"
    );
}

fn sample_files() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-configs");
    let mut files = Vec::new();
    for (cluster, nodes) in [("three-node", 3), ("five-node", 5)] {
        let found = fs::read_dir(root.join(cluster)).expect("samples");
        let mut found: Vec<_> = found.map(|entry| entry.expect("readable").path()).collect();
        found.sort_unstable();
        assert_eq!(found.len(), nodes, "{found:?}");
        files.extend(found);
    }
    files
}

fn load_file(file: &Path) -> Result<Loaded, Faults> {
    Config::load(&Sources {
        file: file.to_owned(),
        environment: Vec::new(),
        flags: Vec::new(),
    })
}

#[test]
fn the_sample_configs_are_valid_and_consistent() {
    let mut loaded = Vec::new();
    for file in sample_files() {
        let sample = load_file(&file).expect("sound");
        assert_eq!(sample.warnings, []);
        loaded.push((file, sample.config));
    }
    assert_eq!(disagreements(&loaded), []);
    for (_, config) in &loaded {
        let id = u16::try_from(config.node.id).expect("small");
        let base = 7640 + 10 * id;
        let ports = [
            config.listen.client,
            config.listen.peer,
            config.listen.admin,
        ]
        .map(|a| a.port());
        assert_eq!(ports, [base, base + 1, base + 2]);
        let this = this_member(config);
        assert_eq!(this.client_address.port(), base);
        assert_eq!(this.peer_address.port(), base + 1);
        assert_eq!(config.node.data_dir, Path::new(&format!("data/node{id}")));
    }
}

/// The reference spells out every default, and takes the other values from the first sample.
#[test]
fn the_reference_is_equivalent_to_the_first_sample() {
    let sample = &sample_files()[0];
    let reference = load_file(&sample.with_file_name("../reference.toml")).expect("sound");
    assert_eq!(reference.warnings, []);
    assert_eq!(reference.config, load_file(sample).expect("sound").config);
}

#[test]
fn files_of_one_cluster_are_compared() {
    let load = |text: &str, name: &str| {
        let config = Setting::new(text).config();
        (PathBuf::from(name), config)
    };
    let other_cluster = SOUND.replace("harbour", "quay");
    let more = SOUND
        .replace("id = 1\n", "id = 2\n")
        .replace("7671", "7681")
        + "[listen]\nclient = \"127.0.0.1:7660\"\npeer = \"127.0.0.1:7661\"\n[raft]\nheartbeat_ms = 45\n";
    let files = [
        load(SOUND, "a.toml"),
        load(&other_cluster, "b.toml"),
        load(&more, "c.toml"),
        load(SOUND, "d.toml"),
    ];
    let faults: Vec<_> = disagreements(&files)
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        faults,
        [
            "c.toml: error: cluster.initial_members differs from a.toml; all nodes of a cluster need the same list",
            "c.toml: warning: the timers of [raft] differ from a.toml; use the same on all nodes of a cluster",
            "d.toml: error: node.id is 1, as in a.toml; each node of a cluster needs its own id",
        ]
    );
}
