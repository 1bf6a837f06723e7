//! Redaction by allow-lists: the value of every unlisted key is replaced by a hash. So fields
//! and keys that a later release adds are hidden by default.

use huntlog_client::proto::ReportedCondition;
use huntlog_conditions::Condition;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// The keys of the configuration that stay readable. `log.level` is not among them, because a
/// filter can quote the value of a field. Nor are `tls.key` and `tls.peer_key`, where a key can
/// have been pasted in place of its path.
const CONFIG_KEYS: &str = "node.id node.data_dir node.zone node.pools cluster.name cluster.initial_members \
    cluster.partitions cluster.balance_after_seconds \
    listen.client listen.peer listen.admin raft.heartbeat_ms raft.election_min_ms \
    raft.election_max_ms raft.ignore_digests_through raft.ignore_digests_partition \
    snapshot.every_bytes \
    snapshot.every_seconds retention.max_age_seconds retention.max_bytes log.format \
    log.slow_request_ms listen.metrics_open tls.mode tls.cert tls.ca tls.peer_cert tls.peer_ca \
    security.insecure security.access_file security.clients audit.path admin.hosts";
/// The fields that stay readable in every log line. In lines from third-party libraries all
/// other fields are hidden, because their messages quote headers and payloads.
const PLACE_FIELDS: &str = "timestamp level target line_number";
/// The string fields that stay readable in huntlog's own lines. Nodes never put client data
/// into these fields. Numbers and booleans stay readable too. `details` is not among them,
/// because it can quote the access file or a certificate.
const OWN_FIELDS: &str = "message error fault reason method outcome version cluster cluster_id \
    client peer admin address data_dir dir file log_id index step after gap range missing from \
    to ours theirs contradiction.ours contradiction.theirs silent_ms code port remote result";
/// The fields that stay readable with `--names`.
const NAME_FIELDS: &str = "session hunts";

pub(super) struct Redactor {
    names: bool,
    /// Equal values have equal hashes within a bundle. The salt is not kept, so a guess at a
    /// name cannot be confirmed.
    salt: [u8; 16],
}

fn is_listed(list: &str, key: &str) -> bool {
    list.split(' ').any(|listed| listed == key)
}

impl Redactor {
    pub(super) fn new(names: bool) -> Self {
        Self {
            names,
            salt: rand::random(),
        }
    }

    pub(super) fn redact_config(&self, config: &Value) -> Value {
        let keys = config.as_object().cloned().unwrap_or_default();
        self.keep_only(keys, |key, _| is_listed(CONFIG_KEYS, key))
    }

    pub(super) fn redact_line(&self, line: &str) -> String {
        let Ok(fields) = serde_json::from_str::<Map<String, Value>>(line) else {
            return format!(r#"{{"unreadable_bytes":{}}}"#, line.len());
        };
        let target = fields.get("target").and_then(Value::as_str);
        let is_ours = target.is_some_and(|target| target.starts_with("huntlog_"));
        let redacted = self.keep_only(fields, |key, value| {
            let harmless = value.is_number() || value.is_boolean() || is_listed(OWN_FIELDS, key);
            let wanted = self.names && is_listed(NAME_FIELDS, key);
            is_listed(PLACE_FIELDS, key) || (is_ours && (harmless || wanted))
        });
        redacted.to_string()
    }

    /// Hides messages that can quote the access file, and those of conditions that this release
    /// does not know.
    pub(super) fn redact_conditions(&self, conditions: &mut [ReportedCondition]) {
        for ReportedCondition { code, message, .. } in conditions {
            let stays = match Condition::ALL.iter().find(|it| it.row().id == code) {
                None | Some(Condition::AccessReloadFailed) => false,
                Some(Condition::AccessDiffers) => self.names,
                Some(_) => true,
            };
            if !stays {
                *message = self.hide_text(message);
            }
        }
    }

    fn hide_text(&self, text: &str) -> String {
        let hash = Sha256::new_with_prefix(self.salt).chain_update(text);
        format!("hidden:{}", hex::encode(&hash.finalize()[..6]))
    }

    fn keep_only(
        &self,
        mut fields: Map<String, Value>,
        stays: impl Fn(&str, &Value) -> bool,
    ) -> Value {
        for (_, value) in fields.iter_mut().filter(|(key, value)| !stays(key, value)) {
            *value = self.hide_text(&value.to_string()).into();
        }
        fields.into()
    }
}
