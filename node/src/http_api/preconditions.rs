//! The conditional headers (RFC 9110, section 13). Each is either honoured or refused, since a caller
//! whose condition is ignored believes that it has held.

use http::{HeaderMap, Method};
use huntlog_proto::v1::{self, expected_revision::Expected};

use super::exchange::Exchange;
use super::problem::Problem;

pub(super) const IF_MATCH: &str = "If-Match";
pub(super) const IF_NONE_MATCH: &str = "If-None-Match";

/// Refuses the conditional headers that a request with `method` cannot have.
pub(super) fn refuse_unsupported(method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
    let of_appends = [IF_MATCH, IF_NONE_MATCH].into_iter();
    let of_appends = of_appends.filter(|_| method != Method::POST);
    let mut unsupported =
        of_appends.chain(["If-Modified-Since", "If-Unmodified-Since", "If-Range"]);
    match unsupported.find(|name| headers.contains_key(*name)) {
        Some(name) => {
            let advice =
                "leave it out: only an append has conditions, with If-Match or If-None-Match";
            Err(Problem::invalid(name, advice))
        }
        None => Ok(()),
    }
}

/// A header's condition on the only hunt of a batch.
pub(super) struct Precondition {
    header: &'static str,
    revision: u64,
}

impl Precondition {
    pub(super) fn of(exchange: &Exchange) -> Result<Option<Self>, Problem> {
        // An empty header mostly comes from a variable that is not set, and is refused too.
        let given = |name| match exchange.headers.contains_key(name) {
            true => exchange.header(name).map(|it| Some(it.unwrap_or_default())),
            false => Ok(None),
        };
        let (header, revision) = match (given(IF_MATCH)?, given(IF_NONE_MATCH)?) {
            (None, None) => return Ok(None),
            (Some(tag), None) => (IF_MATCH, revision_in(&tag)?),
            (None, Some(tag)) if tag == "*" => (IF_NONE_MATCH, 0),
            (None, Some(_)) => {
                let advice = "only * is allowed, for a hunt that must not exist yet";
                return Err(Problem::invalid(IF_NONE_MATCH, advice));
            }
            (Some(_), Some(_)) => {
                return Err(Problem::invalid(IF_NONE_MATCH, "it excludes If-Match"));
            }
        };
        Ok(Some(Self { header, revision }))
    }

    pub(super) fn add_to(self, batch: &mut v1::Batch) -> Result<(), Problem> {
        // The gRPC service refuses a batch without events.
        let hunt = batch.events.first().map_or("", |event| &event.hunt);
        let has_one_hunt = batch.events.iter().all(|event| event.hunt == hunt);
        if !has_one_hunt || !batch.expected_revisions.is_empty() {
            let advice = "it is for a batch of one hunt; for several, give only `expected_revisions` in the body";
            return Err(Problem::invalid(self.header, advice));
        }
        batch.expected_revisions.push(v1::ExpectedRevision {
            hunt: hunt.to_owned(),
            expected: Some(Expected::Exactly(self.revision)),
        });
        Ok(())
    }
}

fn revision_in(tag: &str) -> Result<u64, Problem> {
    let quoted = tag.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let revision = quoted.unwrap_or(tag).parse();
    revision.map_err(|_| Problem::invalid(IF_MATCH, r#"give one revision, such as "5""#))
}
