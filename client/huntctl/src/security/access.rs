//! `huntctl access check`: the faults of an access file, and the rules that decide on a call.

use std::time::SystemTime;

use huntlog_access::{Access, Identity, LOCAL, Scope};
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
];

/// A rule that allows (`Ok`) or denies (`Err`) a call, as text to print after the caller's name.
type Ruling = Result<String, String>;

pub(crate) fn run(format: Format, command: AccessCommand) -> Result<(), Failure> {
    let AccessCommand::Check(call) = command;
    let access = Access::read(&call.file).map_err(|error| Failure::Usage(error.to_string()))?;
    let Some(name) = &call.identity else {
        let identities = Vec::from_iter(access.identities().values().map(|it| identity_json(it)));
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
            &Identity::unrestricted(LOCAL),
            "is not in the file, so it has every right where a node takes plain connections",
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
    let method = call.method.map(|(method, permission)| {
        identity
            .check_permission(permission)
            .map(|role| match role {
                Some(role) => format!("has the role `{}`, which grants {method}", role.name()),
                None => format!("needs no role for {method}"),
            })
    });
    let session = call.session.as_ref().map(|id| {
        let checked = identity.check_session(id);
        checked.map(|()| describe_match("sessions", &identity.sessions, id))
    });
    let hunt = call.hunt.as_ref().map(|id| {
        let checked = identity.check_hunt(id);
        checked.map(|()| describe_match("hunts", &identity.hunts, id))
    });
    let rights = [method, session, hunt].into_iter().flatten();
    let mut rulings = vec![Ok(standing.to_owned())];
    rulings.extend(expiry);
    rulings.extend(rights.map(|right| right.map_err(|lack| lack.to_string())));
    rulings
}

fn describe_match(key: &str, scope: &Scope, id: &str) -> String {
    match scope.pattern_for(id).filter(|_| !scope.is_everything()) {
        Some(pattern) => format!("has `{pattern}` in `{key}`, which matches `{id}`"),
        None => format!("has no limit on `{key}`"),
    }
}

fn identity_json(identity: &Identity) -> Value {
    json!({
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
