//! The settings of one endpoint.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use huntlog_client::proto::{Filter, KeyOrdering};
use huntlog_json::{parse_effect_type, parse_event_type};
use huntlog_tls::Authorities;
use huntlog_tls::rustls::RootCertStore;
use huntlog_util::input;
use huntlog_util::table::Table;
use huntlog_util::time;
use hyper::Uri;
use hyper::header::{HeaderName, HeaderValue};
use ring::hmac;

use super::address;
use super::parse_hunt;
use crate::{limits, public_view};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    CloudEvents,
    Slack,
    Discord,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    /// The failed retries after which an event is parked, if the endpoint works meanwhile.
    pub retries: u32,
    pub backoff: Duration,
    pub backoff_max: Duration,
}

pub(crate) struct Endpoint {
    pub name: String,
    pub url: Uri,
    pub format: Format,
    /// The current secret, and during a rotation the previous one.
    pub secrets: Vec<hmac::Key>,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub proxy: Option<Uri>,
    pub filter: Filter,
    pub ordering: KeyOrdering,
    pub answers: bool,
    /// Whether the endpoint gets only what spectators may see.
    pub is_public: bool,
    pub allow_private: bool,
    pub roots: Arc<RootCertStore>,
    pub timeout: Duration,
    pub concurrency: u32,
    pub retry: RetryPolicy,
}

impl Endpoint {
    /// `names` collects the names of the file's endpoints.
    pub(super) fn read(mut table: Table<'_>, names: &mut Vec<String>, dir: &Path) -> Option<Self> {
        table.require("name");
        let name = table.text("name", |name| parse_name(name, names));
        let format = table.text("format", |format| match format {
            "cloudevents" => Ok(Format::CloudEvents),
            "slack" => Ok(Format::Slack),
            "discord" => Ok(Format::Discord),
            _ => Err(r#"one of "cloudevents", "slack" and "discord" is needed"#.to_owned()),
        });
        let ordering = table.text("ordering", |ordering| match ordering {
            "hunt" => Ok(KeyOrdering::Hunt),
            "player" => Ok(KeyOrdering::Player),
            _ => Err(r#""hunt" or "player" is needed"#.to_owned()),
        });

        let is_webhook = format == Some(Format::CloudEvents) || !table.has("format");
        let has = |key: &str| table.has(key) || table.has(&format!("{key}_file"));
        if (is_webhook || has("previous_secret")) && !has("secret") {
            table.error("secret", &format!("this key is missing; {NEW_SECRET}"));
        }
        if !has("url") {
            table.require("url");
        }
        let previous = ["previous_secret", "previous_secret_file"];
        let secrets = [["secret", "secret_file"], previous];
        let secrets = secrets.map(|keys| read_secret(&mut table, keys, dir, parse_secret));

        let (allow_http, allow_private) = (table.flag("allow_http"), table.flag("allow_private"));
        let parse = |url: &str| parse_url(url, allow_http, allow_private);
        let url = read_secret(&mut table, ["url", "url_file"], dir, parse);
        let headers = read_secret(&mut table, ["headers", "headers_file"], dir, parse_headers);
        let roots = read_roots(&mut table, url.as_ref(), dir);

        let timeout = table.text("timeout", |it| parse_duration(it, limits::TIMEOUT_MAX));
        // Chats take at most one message a second.
        let concurrency =
            (table.number("concurrency", 1..=1_024)).unwrap_or(if is_webhook { 32 } else { 1 });
        let answers = table.flag("answers");
        let is_public = table.flag_or("public_view", !is_webhook && !answers);
        let filter = read_filter(&mut table, is_public);
        let retry = read_retry_policy(&mut table);
        Some(Self {
            answers,
            is_public,
            headers: headers.unwrap_or_default(),
            proxy: read_secret(&mut table, ["proxy", "proxy_file"], dir, parse_proxy),
            name: name?,
            url: url?,
            format: format.unwrap_or(Format::CloudEvents),
            secrets: secrets.into_iter().flatten().collect(),
            filter,
            ordering: ordering.unwrap_or(KeyOrdering::Hunt),
            allow_private,
            roots: Arc::new(roots),
            timeout: timeout.unwrap_or(Duration::from_secs(10)),
            concurrency,
            retry,
        })
    }
}

/// Reads the value of `key`, or the content of the file that `file_key` names.
fn read_secret<T>(
    table: &mut Table<'_>,
    [key, file_key]: [&'static str; 2],
    dir: &Path,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Option<T> {
    if table.has(key) && table.has(file_key) {
        table.error(file_key, &format!("give this key or {key}, not both"));
    }
    let from_file = table.text(file_key, |path| {
        // The path may be the secret itself, under the wrong key.
        let text = input::read_text(&dir.join(path), limits::FILE_BYTES_MAX);
        parse(text.map_err(|error| format!("reading it: {error}"))?.trim())
    });
    table.text(key, parse).or(from_file)
}

/// Returns the error for a part of a filter that would select nothing.
fn not_public(what: &str) -> String {
    format!(
        "this endpoint gets the public view, which has no {what}; if only staff read it, set public_view = false"
    )
}

fn read_filter(table: &mut Table<'_>, is_public: bool) -> Filter {
    let kind = |name: &str| match (parse_event_type(name), parse_effect_type(name)) {
        (Some(kind), _) if is_public && public_view::lacks_kind(kind) => {
            Err(not_public(&format!("{name:?} events")))
        }
        (Some(kind), _) => Ok(kind.into()),
        (_, Some(_)) => Err(format!("{name:?} is an effect; list it in `effects`")),
        _ => Err(format!(
            "{name:?} is not a kind of event, such as \"hunt_started\"; list the types of custom events in `custom_types`"
        )),
    };
    let effect = |name: &str| match (parse_effect_type(name), parse_event_type(name)) {
        (Some(effect), _) if is_public && public_view::lacks_effect(effect) => {
            Err(not_public(&format!("{name:?} effects")))
        }
        (Some(effect), _) => Ok(effect.into()),
        (_, Some(_)) => Err(format!("{name:?} is a kind of event; list it in `kinds`")),
        _ => Err(format!(
            "{name:?} is not an effect, such as \"clue_solved\""
        )),
    };
    let filter = Filter {
        hunts: sorted(table.list("hunts", parse_hunt)),
        types: sorted(table.list("kinds", kind)),
        effects: sorted(table.list("effects", effect)),
        custom_types: sorted(table.list("custom_types", parse_hunt)),
        players: Vec::new(),
    };
    if is_public && !filter.custom_types.is_empty() {
        table.error("custom_types", &not_public("custom events"));
    }
    let max = limits::FILTER_VALUES_MAX;
    if filter.hunts.len() + filter.types.len() + filter.effects.len() + filter.custom_types.len()
        > max
    {
        table.error(
            "hunts",
            &format!("at most {max} hunts, kinds, effects and custom types are allowed"),
        );
    }
    filter
}

/// The order of a list in the file must not change the name of the endpoint's group.
fn sorted<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort();
    values.dedup();
    values
}

fn read_retry_policy(table: &mut Table<'_>) -> RetryPolicy {
    let delay = |text: &str| parse_duration(text, huntlog_client::limits::DELAY);
    let backoff = table
        .text("backoff", delay)
        .unwrap_or(Duration::from_secs(1));
    let backoff_max = table.text("backoff_max", delay);
    if backoff_max.is_some_and(|max| max < backoff) {
        table.error(
            "backoff_max",
            &format!("it is less than backoff, {backoff:?}"),
        );
    }
    RetryPolicy {
        retries: table.number("retries", 1..=1_000).unwrap_or(8),
        backoff,
        backoff_max: backoff_max.unwrap_or(backoff.max(Duration::from_mins(1))),
    }
}

fn read_roots(table: &mut Table<'_>, url: Option<&Uri>, dir: &Path) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    let read = |path: &str| Authorities::read(&dir.join(path)).map_err(|it| it.to_string());
    if let Some(own) = table.text("ca_file", read) {
        roots.add_parsable_certificates(own.bundle.certificates().iter().map(|it| it.der()));
    } else if !table.has("ca_file") && url.is_some_and(|it| it.scheme_str() == Some("https")) {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            table.error(
                "url",
                "this system has no CAs; install ca-certificates, or give ca_file",
            );
        }
    }
    roots
}

fn parse_name(name: &str, taken: &mut Vec<String>) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    let max = limits::NAME_BYTES_MAX;
    if !(1..=max).contains(&name.len()) || !name.chars().all(is_allowed) {
        return Err(format!(
            "1 to {max} ASCII letters, digits, dots, dashes and underscores are needed"
        ));
    }
    if taken.iter().any(|it| it == name) {
        return Err(format!("another endpoint is named {name:?} already"));
    }
    taken.push(name.to_owned());
    Ok(name.to_owned())
}

fn parse_url(text: &str, allow_http: bool, allow_private: bool) -> Result<Uri, String> {
    let invalid = "a URL such as https://example.org/hooks is needed, in ASCII and without spaces";
    let url: Uri = text
        .parse()
        .ok()
        .filter(|_| text.is_ascii())
        .ok_or(invalid)?;
    let authority = url.authority().ok_or(invalid)?.as_str();
    let host = url.host().filter(|it| !it.is_empty()).ok_or(invalid)?;
    // An address is not resolved, so this is the only place that checks it.
    let literal = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    Err(match url.scheme_str() {
        _ if authority.contains('@') => "a user or a password in the URL is not supported".into(),
        _ if host.starts_with('[') && literal.is_none() => invalid.into(),
        _ if authority != host && url.port_u16().is_none() => "the port is invalid".into(),
        Some("http") if !allow_http => "use https, or set allow_http = true".into(),
        Some("http" | "https") => {
            address::check(literal, allow_private)?;
            return Ok(url);
        }
        _ => invalid.into(),
    })
}

fn parse_proxy(text: &str) -> Result<Uri, String> {
    let needed = "a URL such as http://proxy.example.org:3128 is needed";
    let rest = text.strip_prefix("http://").ok_or(needed)?;
    let host = rest.rsplit_once('@').map_or(rest, |it| it.1);
    // The operator has chosen the proxy, so it may have a private address.
    let checked = parse_url(&format!("http://{host}"), true, true)?;
    let url = text.parse::<Uri>().ok();
    Ok(url.filter(|it| it.host() == checked.host()).ok_or(needed)?)
}

fn parse_headers(text: &str) -> Result<Vec<(HeaderName, HeaderValue)>, String> {
    let max = limits::HEADERS_MAX;
    let needed = format!("up to {max} lines such as \"Authorization: Bearer TOKEN\" are needed");
    let is_own = |name: &str| {
        matches!(
            name,
            "connection" | "host" | "transfer-encoding" | "user-agent"
        ) || matches!(name.split_once('-'), Some(("content" | "webhook", _)))
    };
    let mut headers = Vec::new();
    for line in text.lines().map(str::trim).filter(|it| !it.is_empty()) {
        let (name, value) = line.split_once(':').unwrap_or_default();
        match (name.parse::<HeaderName>(), value.trim().parse()) {
            (Ok(name), _) if is_own(name.as_str()) => {
                return Err(format!("the header {name} cannot be set"));
            }
            (Ok(name), Ok(value)) if headers.len() < max => headers.push((name, value)),
            _ => return Err(needed),
        }
    }
    Some(headers).filter(|it| !it.is_empty()).ok_or(needed)
}

const NEW_SECRET: &str = "make one with: echo whsec_$(head -c 32 /dev/urandom | base64)";

fn parse_secret(text: &str) -> Result<hmac::Key, String> {
    // `base64` wraps its lines.
    let text = String::from_iter(text.split_whitespace());
    let encoded = text.strip_prefix("whsec_");
    let secret = encoded.and_then(|it| STANDARD_NO_PAD.decode(it.trim_end_matches('=')).ok());
    let secret = secret.filter(|it| (24..=64).contains(&it.len()));
    let needed = || format!("a secret is whsec_ and 24 to 64 bytes in base64; {NEW_SECRET}");
    Ok(hmac::Key::new(
        hmac::HMAC_SHA256,
        &secret.ok_or_else(needed)?,
    ))
}

fn parse_duration(text: &str, max: Duration) -> Result<Duration, String> {
    let duration = time::parse_duration(text).map_err(|error| error.to_string())?;
    match (Duration::from_millis(1)..=max).contains(&duration) {
        true => Ok(duration),
        false => Err(format!("it has to be from 1ms to {max:?}")),
    }
}
