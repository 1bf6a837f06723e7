//! An identity, and the one function that decides on its requests.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::time::SystemTime;

use huntlog_ids::{ID_BYTES_MAX, composed};
use serde::Deserialize;

use crate::methods::{AMEND, Permission, Role, Rule, Scopes};

/// The name of callers that use neither TLS nor a token, where a node admits them. They have
/// every right on a node without an access file, and otherwise the roles that it gives to this name.
pub const LOCAL: &str = "local";

/// A named caller with its rights.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The name, as in the certificate `huntlog:client/NAME`, or a SPIFFE ID.
    pub name: String,
    /// The roles, which determine the RPCs that the identity may call.
    pub roles: BTreeSet<Role>,
    /// The hunts that the roles apply to.
    pub hunts: Scope,
    /// The sessions that the identity may use. Opening a session fences its earlier producer.
    pub sessions: Scope,
    /// Whether it may act as an organiser: create, steer and correct hunts, announce, disqualify.
    pub lifecycle: bool,
    /// Whether it sees the answers that players typed, and the hashes of the right ones.
    pub answers: bool,
    /// Whether it gets numbers instead of players' ids. That holds for `public` without `reader`.
    pub hides_player_ids: bool,
    pub quota: Quota,
    pub expires: Option<SystemTime>,
}

/// The limits of an identity's load; `None` sets no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    /// Events that all leaders together admit.
    pub events_per_second: Option<NonZeroU64>,
    /// Bytes of encoded batches that all leaders together admit.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Open subscriptions on each node.
    pub subscriptions: Option<NonZeroU64>,
}

/// A set of ids, given by patterns: an exact id, or a prefix followed by `*`. The default has
/// all ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope(pub(crate) Option<BTreeSet<String>>);

impl Scope {
    /// Whether the scope has every id.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the rows of a sorted table that are in scope and follow the id `after`. It seeks
    /// to each pattern, so the rows outside the scope cost nothing.
    pub fn select_rows<'a, T, Rows: Iterator<Item = T>>(
        &'a self,
        after: Option<&'a str>,
        row_at: impl Fn(&str) -> Option<T>,
        rows_after: impl Fn(&'a str) -> Rows,
        id_of: fn(&T) -> &str,
    ) -> impl Iterator<Item = T> {
        // Each pattern is a range of ids: its start, and whether that is its only id.
        let mut ranges = match &self.0 {
            None => vec![("", false)],
            Some(patterns) => patterns
                .iter()
                .map(|it| (it.trim_end_matches('*'), !it.ends_with('*')))
                .collect(),
        };
        let contains = |(start, exact): (&str, bool), id: &str| match exact {
            true => id == start,
            false => id.starts_with(start),
        };
        ranges.sort_unstable();
        ranges.dedup_by(|next, earlier| contains(*earlier, next.0));
        ranges.into_iter().flat_map(move |range| {
            let (first, rest) = match after {
                Some(after) if after >= range.0 => (None, rows_after(after)),
                _ => (row_at(range.0), rows_after(range.0)),
            };
            first
                .into_iter()
                .chain(rest)
                .take_while(move |row| contains(range, id_of(row)))
        })
    }

    #[must_use]
    pub fn pattern_for(&self, id: &str) -> Option<&str> {
        let Some(patterns) = &self.0 else {
            return Some("*");
        };
        patterns
            .iter()
            .map(String::as_str)
            .find(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => id.starts_with(prefix),
                None => id == *pattern,
            })
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("*"),
            Some(patterns) => f.write_str(&Vec::from_iter(patterns.iter().cloned()).join(", ")),
        }
    }
}

/// A part of a request that needs a right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    /// The method itself.
    Method,
    /// A hunt that the request names; [`ALL_HUNTS`] for a group without a filter on hunts.
    Hunt(&'a str),
    /// A session that the request names.
    Session(&'a str),
    OrganiserEvent,
    /// A past moment, at which players may not have been hidden yet.
    Past,
}

/// The id that stands for every hunt. No pattern of a limited scope matches it.
pub const ALL_HUNTS: &str = "*";

/// The reason why a [`Subject`] is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allowed {
    Role(Role),
    /// The identity's scope or key covers it.
    Covered,
    /// The method needs no right for it.
    NotLimited,
}

/// A right that an identity lacks. The error text is worded to follow the identity's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// None of its roles grants the method.
    #[error("{}", lacking_roles(*.0))]
    Method(Permission),
    #[error("has nothing in `hunts` that matches `{0}`")]
    Hunt(String),
    #[error("has nothing in `sessions` that matches `{0}`")]
    Session(String),
    #[error("is limited by `{0}`, and this concerns all {0}")]
    Limited(&'static str),
    #[error("needs `lifecycle = true` for this kind of event")]
    Lifecycle,
    /// The request would reveal answers.
    #[error("needs `answers = true` for this method")]
    Answers,
}

impl Forbidden {
    /// Returns the role or the key of the access file that would grant the right.
    #[must_use]
    pub fn permission(&self) -> &'static str {
        match self {
            Self::Method(needed) => needed.roles().first().map_or("node", |role| role.name()),
            Self::Hunt(_) => "hunts",
            Self::Session(_) => "sessions",
            Self::Limited(key) => key,
            Self::Lifecycle => "lifecycle",
            Self::Answers => "answers",
        }
    }

    /// Returns the id that is outside the scope.
    #[must_use]
    pub fn scope(&self) -> Option<&str> {
        match self {
            Self::Hunt(id) | Self::Session(id) => Some(id),
            Self::Limited(_) => Some(ALL_HUNTS),
            Self::Method(_) | Self::Lifecycle | Self::Answers => None,
        }
    }
}

fn lacking_roles(permission: Permission) -> String {
    match &Vec::from_iter(permission.roles().iter().map(|role| role.name()))[..] {
        [] => "is not a node, and only nodes call this method".to_owned(),
        names => format!("needs the role `{}` for this method", names.join("` or `")),
    }
}

impl Identity {
    /// Creates an identity with every right.
    #[must_use]
    pub fn unrestricted(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            roles: Role::ALL.into(),
            lifecycle: true,
            answers: true,
            ..Self::default()
        }
    }

    /// Returns an identity that may only ask for the cluster's status.
    #[must_use]
    pub fn without_roles(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// Decides whether the identity may call the method `path`, which has this `rule`, at all.
    pub fn decide_call(&self, path: &str, rule: Rule) -> Result<Allowed, Forbidden> {
        let allowed = self.decide(rule, Subject::Method)?;
        // An amendment is a what-if, and an append of corrections.
        if path == AMEND {
            self.decide(
                Rule(Permission::ReadAnswers, Scopes::Hunts),
                Subject::Method,
            )?;
            self.decide(rule, Subject::OrganiserEvent)?;
        }
        Ok(allowed)
    }

    /// Decides on one part of a request to a method with this `rule`. Nodes enforce the decision,
    /// and `huntctl access check` prints it.
    pub fn decide(&self, rule: Rule, subject: Subject<'_>) -> Result<Allowed, Forbidden> {
        let Rule(permission, scopes) = rule;
        let covered = |is_covered: bool, lack: &dyn Fn() -> Forbidden| {
            is_covered.then_some(Allowed::Covered).ok_or_else(lack)
        };
        match (subject, scopes) {
            (Subject::Method, _) => {
                let allowed = self.find_role(permission)?;
                match permission {
                    Permission::Work => _ = self.find_role(Permission::Read)?,
                    Permission::ReadAnswers if !self.answers => return Err(Forbidden::Answers),
                    _ => {}
                }
                let limited = [("hunts", &self.hunts), ("sessions", &self.sessions)]
                    .into_iter()
                    .find(|(_, scope)| scopes == Scopes::OnlyUnlimited && !scope.is_everything());
                limited.map_or(Ok(allowed), |(key, _)| Err(Forbidden::Limited(key)))
            }
            (Subject::Hunt(ALL_HUNTS), Scopes::Hunts | Scopes::Both) => {
                covered(self.hunts.is_everything(), &|| Forbidden::Limited("hunts"))
            }
            (Subject::Hunt(id), Scopes::Hunts | Scopes::Both) => {
                covered(self.reaches_hunt(id), &|| {
                    Forbidden::Hunt(cut_id(id).into())
                })
            }
            (Subject::Session(id), Scopes::Sessions | Scopes::Both) => {
                let is_covered = self.sessions.pattern_for(id).is_some();
                covered(is_covered, &|| Forbidden::Session(cut_id(id).into()))
            }
            (Subject::Hunt(_) | Subject::Session(_), _) => Ok(Allowed::NotLimited),
            (Subject::OrganiserEvent, _) => covered(self.lifecycle, &|| Forbidden::Lifecycle),
            (Subject::Past, _) => self.find_role(Permission::Read),
        }
    }

    fn find_role(&self, permission: Permission) -> Result<Allowed, Forbidden> {
        if permission == Permission::Connect {
            return Ok(Allowed::NotLimited);
        }
        let mut granting = permission.roles().iter().copied();
        let role = granting.find(|role| self.roles.contains(role));
        role.map(Allowed::Role).ok_or(Forbidden::Method(permission))
    }

    /// Whether `hunt` is in scope. An id can stand for its composed form (NFC), so both forms
    /// have to match: otherwise `cafe*` would reach the hunt `café`.
    #[must_use]
    pub fn reaches_hunt(&self, hunt: &str) -> bool {
        let matches = |id: &str| self.hunts.pattern_for(id).is_some();
        self.hunts.is_everything()
            || matches(hunt) && (hunt.is_ascii() || matches(&composed(cut_id(hunt))))
    }
}

/// Truncates an id that has not been validated yet.
fn cut_id(id: &str) -> &str {
    &id[..id.floor_char_boundary(ID_BYTES_MAX)]
}
