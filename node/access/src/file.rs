//! The access file: a TOML list of `[[identity]]` tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use huntlog_ids::ID_BYTES_MAX;
use huntlog_util::diagnostics::describe_toml_error;
use huntlog_util::input::{self, LineColumn};
use huntlog_util::path::absolute;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use toml::Spanned;
use toml::value::Datetime;

use crate::identity::{Identity, Quota, Scope};
use crate::methods::Role;
use crate::tokens::{TOKEN_PREFIX, TokenHash, intended_holder};

pub const IDENTITIES_MAX: usize = 10_000;
const FILE_BYTES_MAX: u64 = 8 << 20;
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of patterns in a scope. Each event is matched against them.
const PATTERNS_MAX: usize = 256;
const FAULTS_MAX: usize = 16;
/// Maximum length of a fault's text, which can quote the file.
const FAULT_BYTES_MAX: usize = 512;

/// The beginning of a name that a certificate proves by its SPIFFE ID.
pub const SPIFFE_PREFIX: &str = "spiffe://";
const SPIFFE_BYTES_MAX: usize = 255;

/// Checks that `name` can name an identity in the file: as [`check_name`] does, or as a SPIFFE ID.
///
/// # Errors
/// When the name is invalid. The error states the rule.
pub fn check_identity_name(name: &str) -> Result<(), &'static str> {
    let Some(id) = name.strip_prefix(SPIFFE_PREFIX) else {
        return check_name(name);
    };
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && segment.bytes().all(allowed);
    let rule =
        "a SPIFFE ID has up to 255 bytes, and letters, digits, '.', '_' or '-' between its slashes";
    let sound = name.len() <= SPIFFE_BYTES_MAX && id.split('/').all(is_segment);
    sound.then_some(()).ok_or(rule)
}

/// Checks that `name` can name an identity, in certificates, headers and file names.
///
/// # Errors
/// When the name is invalid. The error states the rule for names.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    let sound = name.len() <= NAME_BYTES_MAX
        && name.bytes().all(allowed)
        && name.starts_with(|first: char| first.is_ascii_alphanumeric());
    let rule = "a name has 1 to 128 letters, digits, '.', '_', '-' or '@', and starts with a letter or digit";
    sound.then_some(()).ok_or(rule)
}

/// The faults of an access file, each as `FILE:LINE:COLUMN: what, and what to do`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct AccessError(pub Vec<String>);

/// The identities of an access file. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    identities: BTreeMap<String, Arc<Identity>>,
    tokens: BTreeMap<TokenHash, Arc<Identity>>,
    digests: BTreeMap<String, u64>,
    hash: String,
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(default)]
    identity: Vec<WrittenIdentity>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenIdentity {
    name: Spanned<String>,
    token_sha256: Option<Strings>,
    roles: BTreeSet<Role>,
    hunts: Option<Strings>,
    sessions: Option<Strings>,
    #[serde(default)]
    lifecycle: bool,
    #[serde(default)]
    answers: bool,
    #[serde(default)]
    quota: Quota,
    expires: Option<Spanned<Datetime>>,
}

type Strings = Spanned<Vec<Spanned<String>>>;

/// Faults, each with its bytes in the file.
type Violations = Vec<(Range<usize>, String)>;

impl Access {
    pub fn read(path: &Path) -> Result<Self, AccessError> {
        Self::parse(path, &Self::read_text(path)?)
    }

    pub(crate) fn read_text(path: &Path) -> Result<String, AccessError> {
        input::read_text(path, FILE_BYTES_MAX).map_err(|error| {
            let path = absolute(path);
            AccessError(vec![format!(
                "{}: it cannot be read ({error})",
                path.display()
            )])
        })
    }

    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self, AccessError> {
        let (mut access, mut faults, mut warnings) =
            (Self::default(), Violations::new(), Violations::new());
        match toml::from_str::<Written>(text).map(|written| written.identity) {
            Ok(identities) if (1..=IDENTITIES_MAX).contains(&identities.len()) => {
                for mut identity in identities {
                    identity.drop_misplaced_tokens(text, &mut warnings);
                    access.add_identity(identity, &mut faults);
                }
            }
            Ok(identities) => faults.push((
                0..0,
                format!(
                    "there are {} identities; write 1 to {IDENTITIES_MAX} [[identity]] tables",
                    identities.len()
                ),
            )),
            Err(error) => faults.push((error.span().unwrap_or_default(), reword(text, &error))),
        }
        if faults.is_empty() {
            access.hash = format!(
                "{:016x}",
                digest_of(access.digests.values().map(u64::to_string))
            );
            access.warnings = locate(path, text, &warnings);
            return Ok(access);
        }
        Err(AccessError(locate(path, text, &faults)))
    }

    fn add_identity(&mut self, written: WrittenIdentity, faults: &mut Violations) {
        let identity = Arc::new(Identity {
            name: written.name.get_ref().clone(),
            hides_player_ids: written.roles.contains(&Role::Public)
                && !written.roles.contains(&Role::Reader),
            roles: written.roles,
            hunts: read_scope("hunts", written.hunts, faults),
            sessions: read_scope("sessions", written.sessions, faults),
            lifecycle: written.lifecycle,
            answers: written.answers,
            quota: written.quota,
            expires: written.expires.and_then(|time| read_time(&time, faults)),
        });
        let mut refuse = |span, fault: &str| faults.push((span, fault.to_owned()));
        if let Err(rule) = check_identity_name(&identity.name) {
            refuse(written.name.span(), rule);
        }
        if self
            .identities
            .insert(identity.name.clone(), identity.clone())
            .is_some()
        {
            refuse(
                written.name.span(),
                "an earlier identity has this name; merge the two",
            );
        }
        if identity.answers && !identity.roles.contains(&Role::Reader) {
            refuse(
                written.name.span(),
                "`answers` needs the role `reader`; add that, or drop it",
            );
        }
        let mut tokens = BTreeSet::new();
        for token in written
            .token_sha256
            .into_iter()
            .flat_map(Spanned::into_inner)
        {
            let mut hash = TokenHash::default();
            if hex::decode_to_slice(token.get_ref(), &mut hash).is_err() {
                refuse(token.span(), NOT_A_HASH);
            } else if self.tokens.insert(hash, identity.clone()).is_some() {
                refuse(
                    token.span(),
                    "this token is listed twice; give each identity its own",
                );
            }
            tokens.insert(hex::encode(hash));
        }
        let digest = digest_of(facts_of(&identity).into_iter().chain(tokens));
        self.digests.insert(identity.name.clone(), digest);
    }

    /// Returns the identities by their names, expired ones included.
    #[must_use]
    pub fn identities(&self) -> &BTreeMap<String, Arc<Identity>> {
        &self.identities
    }

    #[must_use]
    pub fn holder_of(&self, token: &TokenHash) -> Option<&Arc<Identity>> {
        self.tokens.get(token)
    }

    /// Returns the hash of every token, with its identity.
    #[must_use]
    pub fn tokens(&self) -> &BTreeMap<TokenHash, Arc<Identity>> {
        &self.tokens
    }

    /// Returns a message for each token that is ignored, in the form of an [`AccessError`].
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns a digest of each identity's rights and tokens, by its name.
    #[must_use]
    pub fn digests(&self) -> &BTreeMap<String, u64> {
        &self.digests
    }

    /// Returns a short hash of all rules, or `none` without a file. Comments, layout and order
    /// do not change it.
    #[must_use]
    pub fn hash(&self) -> &str {
        if self.hash.is_empty() {
            "none"
        } else {
            &self.hash
        }
    }
}

impl WrittenIdentity {
    /// Drops the tokens that were made for another identity. A line that is appended to the file
    /// lands in its last table, whatever its comment says.
    fn drop_misplaced_tokens(&mut self, text: &str, warnings: &mut Violations) {
        let (name, Some(tokens)) = (self.name.get_ref(), &mut self.token_sha256) else {
            return;
        };
        let of_list = intended_holder(text, tokens.span().start);
        tokens.get_mut().retain(|token| {
            let intended = intended_holder(text, token.span().start).or(of_list);
            let other = intended.filter(|intended| intended != name);
            warnings.extend(other.map(|other| (token.span(), format!(
                "this token was made for `{other}`, but is listed under `{name}`, so nodes ignore it; move it, or use `huntctl token new --access`"
            ))));
            other.is_none()
        });
    }
}

/// Puts the file, the line and the column before each of the first faults.
fn locate(path: &Path, text: &str, faults: &Violations) -> Vec<String> {
    let located = faults.iter().take(FAULTS_MAX).map(|(span, fault)| {
        let LineColumn { line, column } = LineColumn::of(text, span.start);
        let fault = &fault[..fault.floor_char_boundary(FAULT_BYTES_MAX)];
        format!("{}:{line}:{column}: {fault}", path.display())
    });
    located.collect()
}

const NOT_A_HASH: &str = "`token_sha256` is a list of hashes of 64 hex digits, never of tokens; copy the line that `huntctl token new` prints";

/// Rewords a serde error in the access file's terms. A message that quotes a token is replaced, so
/// that the token does not leak.
fn reword(text: &str, error: &toml::de::Error) -> String {
    match error.message().contains(TOKEN_PREFIX) {
        true => NOT_A_HASH.to_owned(),
        false => describe_toml_error(text, error).replace("variant", "role"),
    }
}

fn read_scope(key: &str, written: Option<Strings>, faults: &mut Violations) -> Scope {
    let Some(written) = written else {
        return Scope(None);
    };
    let (span, patterns) = (written.span(), written.into_inner());
    if patterns.is_empty() {
        faults.push((span, format!("an empty `{key}` matches nothing; list ids or prefixes, or leave the key out for all")));
    } else if patterns.len() > PATTERNS_MAX {
        faults.push((
            span,
            format!("`{key}` has more than {PATTERNS_MAX} patterns; use a prefix"),
        ));
    }
    for pattern in &patterns {
        let text = pattern.get_ref();
        let id = text.strip_suffix('*').unwrap_or(text);
        let is_odd = |c: char| c == '*' || c.is_control();
        if text.is_empty() || id.len() > ID_BYTES_MAX || id.contains(is_odd) {
            faults.push((pattern.span(), format!("this pattern of `{key}` matches nothing; write an id of 1 to {ID_BYTES_MAX} bytes, or a prefix with one `*` at its end")));
        }
    }
    let patterns: BTreeSet<_> = patterns.into_iter().map(Spanned::into_inner).collect();
    Scope((!patterns.contains("*")).then_some(patterns))
}

fn read_time(written: &Spanned<Datetime>, faults: &mut Violations) -> Option<SystemTime> {
    let time = written.get_ref();
    let parsed = time.to_string().parse::<prost_types::Timestamp>().ok();
    let time = time
        .offset
        .and(parsed)
        .and_then(|time| time.try_into().ok());
    if time.is_none() {
        let fault = "`expires` needs a date, a time and a zone, such as 2030-01-01T00:00:00Z";
        faults.push((written.span(), fault.to_owned()));
    }
    time
}

/// Spells out an identity's rights, in a form that is the same in every release.
fn facts_of(identity: &Identity) -> [String; 8] {
    let Identity {
        name,
        roles,
        hunts,
        sessions,
        lifecycle,
        answers,
        // It follows from the roles.
        hides_player_ids: _,
        quota,
        expires,
    } = identity;
    let limits = [
        quota.events_per_second,
        quota.bytes_per_second,
        quota.subscriptions,
    ];
    [
        name.clone(),
        roles.iter().map(|role| role.name()).collect(),
        hunts.to_string(),
        sessions.to_string(),
        lifecycle.to_string(),
        answers.to_string(),
        limits
            .map(|limit| limit.map_or(0, u64::from).to_string())
            .join(" "),
        expires.map_or(String::new(), |time| {
            prost_types::Timestamp::from(time).to_string()
        }),
    ]
}

fn digest_of(lines: impl Iterator<Item = String>) -> u64 {
    let hash = Sha256::digest(Vec::from_iter(lines).join("\n"));
    u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}
