//! `huntctl access check`: the faults of an access file, and the rules that decide on a call.

use std::collections::BTreeMap;
use std::time::SystemTime;

use huntlog_access::{
    Access, Allowed, Identity, LOCAL, Permission, Role, Rule, Scope, Scopes, Subject,
};
use huntlog_tls::in_utc;
use serde_json::{Value, json};

use super::args::{AccessCommand, CheckArguments};
use crate::failure::Failure;
use crate::output::{self, Format};

const COLUMNS: &[(&str, &str)] = &[
    ("NAME", "name"),
    ("ROLES", "roles"),
    ("HUNTS", "hunts"),
    ("SESSIONS", "sessions"),
    ("LIFECYCLE", "lifecycle"),
    ("ANSWERS", "answers"),
    ("EVENTS/S#", "events_per_second"),
    ("BYTES/S#", "bytes_per_second"),
    ("SUBSCRIPTIONS#", "subscriptions"),
    ("EXPIRES", "expires"),
    ("TOKENS", "token_prefixes"),
];

/// A rule that allows (`Ok`) or denies (`Err`) a call, as text to print after the caller's name.
type Ruling = Result<String, String>;

pub(crate) fn run(format: Format, command: AccessCommand) -> Result<(), Failure> {
    let AccessCommand::Check(call) = command;
    let access = Access::read(&call.file).map_err(|error| Failure::Usage(error.to_string()))?;
    if !access.warnings().is_empty() {
        return Err(Failure::Usage(access.warnings().join("\n")));
    }
    let Some(name) = &call.identity else {
        let mut tokens = BTreeMap::<_, Vec<_>>::new();
        for (hash, holder) in access.tokens() {
            tokens
                .entry(&holder.name)
                .or_default()
                .push(hex::encode(hash));
        }
        let all = access.identities().values();
        let administers = |role| [Role::Operator, Role::Admin].contains(role);
        if !all.clone().flat_map(|it| &it.roles).any(administers) {
            output::warn(&["no identity has the role `operator` or `admin`, so nobody can administer a node that requires TLS".to_owned()]);
        }
        let identities = Vec::from_iter(
            all.map(|it| identity_json(it, &tokens.remove(&it.name).unwrap_or_default())),
        );
        if format == Format::Json {
            return output::json(&json!({"hash": access.hash(), "identities": identities}));
        }
        output::table_of_json(COLUMNS, &identities)?;
        return output::line(&format!(
            "{} has no faults; its hash is {}",
            call.file.display(),
            access.hash()
        ));
    };
    let rulings = judge_call(&access, name, &call);
    let denial = rulings.iter().find_map(|ruling| ruling.as_ref().err());
    let rules = rulings.iter().map(|ruling| {
        let (Ok(rule) | Err(rule)) = ruling;
        json!({"allows": ruling.is_ok(), "rule": format!("{name} {rule}")})
    });
    let rules = Vec::from_iter(rules);
    match format {
        Format::Json => output::json(&json!({"allowed": denial.is_none(), "rules": rules}))?,
        Format::Table => {
            output::table_of_json(&[("ALLOWS", "allows"), ("RULE", "rule")], &rules)?;
            output::line(denial.map_or("allowed", |_| "denied"))?;
        }
    }
    denial.map_or(Ok(()), |rule| {
        Err(Failure::Refused(format!("{name} {rule}")))
    })
}

/// Applies the rules in the order in which a node does.
fn judge_call(access: &Access, name: &str, call: &CheckArguments) -> Vec<Ruling> {
    let (identity, standing) = match access.identities().get(name) {
        Some(identity) => (&**identity, "is in the file"),
        None if name == LOCAL => (
            &Identity::without_roles(LOCAL),
            "is not in the file, so it has no role",
        ),
        None => {
            return vec![Err(
                "is not in the file; add an [[identity]] of this name".to_owned()
            )];
        }
    };
    let expiry = identity.expires.map(|time| match time > SystemTime::now() {
        true => Ok(format!("expires on {}", in_utc(time))),
        false => Err(format!("expired on {}; change its `expires`", in_utc(time))),
    });
    // Without a method, both scopes are asked about.
    let (method, rule) = call
        .method
        .unwrap_or(("", Rule(Permission::Connect, Scopes::Both)));
    let judge_id = |key, scope: &Scope, id: &str, subject| {
        Ok(
            match (identity.decide(rule, subject)?, scope.pattern_for(id)) {
                _ if scope.is_everything() => format!("has no limit on `{key}`"),
                (Allowed::Covered, Some(pattern)) => {
                    format!("has `{pattern}` in `{key}`, which matches `{id}`")
                }
                _ => format!("is not limited by `{key}` in {method}, which does not name any"),
            },
        )
    };
    let session = call
        .session
        .as_ref()
        .map(|id| judge_id("sessions", &identity.sessions, id, Subject::Session(id)));
    let hunt = call
        .hunt
        .as_ref()
        .map(|id| judge_id("hunts", &identity.hunts, id, Subject::Hunt(id)));
    let method = call.method.map(|_| {
        identity
            .decide_call(method, rule)
            .map(|allowed| match allowed {
                Allowed::Role(role) => {
                    format!("has the role `{}`, which grants {method}", role.name())
                }
                _ => format!("needs no role for {method}"),
            })
    });
    let rights = [method, session, hunt].into_iter().flatten();
    let mut rulings = vec![Ok(standing.to_owned())];
    rulings.extend(expiry);
    rulings.extend(rights.map(|right| right.map_err(|lack| lack.to_string())));
    rulings
}

fn identity_json(identity: &Identity, tokens: &[String]) -> Value {
    json!({
        "token_sha256": tokens,
        "token_prefixes": Vec::from_iter(tokens.iter().map(|hash| &hash[..8])),
        "name": identity.name,
        "roles": Vec::from_iter(identity.roles.iter().map(|role| role.name())),
        "hunts": identity.hunts.to_string(),
        "sessions": identity.sessions.to_string(),
        "lifecycle": identity.lifecycle,
        "answers": identity.answers,
        "events_per_second": identity.quota.events_per_second,
        "bytes_per_second": identity.quota.bytes_per_second,
        "subscriptions": identity.quota.subscriptions,
        "expires": identity.expires.map(in_utc),
    })
}
