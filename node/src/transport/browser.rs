//! The headers that reveal a request which a web page has made its visitor's browser send.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderValue, Request};

fn hosts_of<B>(request: &Request<B>) -> impl Iterator<Item = &[u8]> {
    let target = request.uri().authority().map(|it| it.as_str().as_bytes());
    let hosts = request.headers().get_all(HOST).iter();
    hosts.map(HeaderValue::as_bytes).chain(target)
}

/// Whether a request names this node by an IP address, as `localhost`, or by one of `names`. Any other
/// name can be one that a page has pointed at this port (DNS rebinding).
pub(crate) fn is_known_host<B>(request: &Request<B>, names: &[String]) -> bool {
    hosts_of(request).all(|host| {
        Authority::try_from(host).is_ok_and(|authority| {
            let name = authority
                .host()
                .trim_matches(['[', ']'])
                .to_ascii_lowercase();
            let is_listed = names.contains(&name);
            !host.contains(&b'@')
                && (is_listed || name == "localhost" || name.parse::<IpAddr>().is_ok())
        })
    })
}

/// Whether a request comes from a page of another origin.
pub(crate) fn is_foreign<B>(request: &Request<B>) -> bool {
    request.headers().get_all(ORIGIN).iter().any(|origin| {
        let origin = origin.as_bytes();
        let host = origin
            .strip_prefix(b"http://")
            .or(origin.strip_prefix(b"https://"));
        host.is_none() || host != hosts_of(request).next()
    })
}
