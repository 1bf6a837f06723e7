//! Quoting a response without the secrets of its request.
//!
//! Error pages repeat a URL or a header, and may escape, cut or encode it. So the text is judged
//! word by word, whatever stands between the words, and a word that looks encoded is masked too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use huntlog_util::text::printable;
use hyper::Uri;
use hyper::header::{HeaderName, HeaderValue};
use percent_encoding::percent_decode;

use crate::limits;

/// Returns the start of a body as one line.
pub(super) fn quote(body: &[u8], url: &Uri, headers: &[(HeaderName, HeaderValue)]) -> String {
    let target = url.path_and_query().map(|it| it.as_str().as_bytes());
    let values = headers.iter().map(|it| it.1.as_bytes());
    let login = |value: &[u8]| STANDARD.decode(value.strip_prefix(b"Basic ")?).ok();
    let logins = values.clone().filter_map(login);
    let sent = Vec::from_iter(values.chain(target).map(Vec::from).chain(logins)).join(&b' ');
    let sent = percent_decode(&sent).decode_utf8_lossy().to_lowercase();
    let secrets = Vec::from_iter(sent.split(is_separator).filter(|it| !it.is_empty()));

    let text = percent_decode(body).decode_utf8_lossy();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let mut line = String::new();
    // Each part has at least a byte, so this is more than is shown.
    let parts = text.split_inclusive(is_separator);
    for part in parts.take(limits::QUOTED_BYTES_MAX + 1) {
        let word = part.trim_end_matches(is_separator);
        let is_masked = is_secret(&word.to_lowercase(), &secrets);
        line += if is_masked { "[masked]" } else { word };
        line += &part[word.len()..];
    }
    let line = printable(&line);
    match line.floor_char_boundary(limits::QUOTED_BYTES_MAX) {
        end if end < line.len() => format!("{}...", &line[..end]),
        _ => line,
    }
}

fn is_secret(word: &str, secrets: &[&str]) -> bool {
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_mixed = word.len() > 4 && (1..word.len()).contains(&digits);
    let repeats = |secret: &&str| match secret.len().min(8) {
        ..4 => word == *secret,
        length => (word.as_bytes().windows(length))
            .any(|part| secret.as_bytes().windows(length).any(|it| it == part)),
    };
    (word.is_ascii() && (is_mixed || word.len() > 24)) || secrets.iter().any(repeats)
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::endpoint;

    #[tokio::test]
    async fn a_decoded_password_is_masked() {
        let endpoint = endpoint("headers = 'Authorization: Basic YWRhOm9wZW5zZXNhbWU='");
        let quoted = quote(
            b"bad login ada:opensesame",
            &endpoint.url,
            &endpoint.headers,
        );
        assert_eq!(quoted, "bad login [masked]:[masked]");
    }

    #[tokio::test]
    async fn a_secret_is_masked_in_any_spelling_and_the_message_stays() {
        let headers = endpoint("headers = 'Authorization: Bearer opensesame'").headers;
        let url = Uri::from_static("http://a.invalid/webhooks/HushHushQuiet-xy?k=p%61ssword");
        for (body, quoted) in [
            (r"No webhooks\/HushHushQuiet-xy.", r"No #\/#-#."),
            ("%2Fwebhooks%2F%48ushHushQuiet%2Dxy", "/#/#-#"),
            ("&sol;HUSHHUSHQUIET&hyphen;XY", "&sol;#&hyphen;#"),
            (r"\u002fHushHushQuiet\u002dxy", r"\#\#"),
            ("HushHushQ... is cut", "#... is cut"),
            ("SHVzaEh1c2hRdWlldA==", "#=="),
            ("password or p%61ssword", "# or #"),
            ("bad\n token opensesame", "bad token #"),
            ("Unknown Webhook: 10015", "Unknown Webhook: 10015"),
        ] {
            let line = quote(body.as_bytes(), &url, &headers);
            assert_eq!(line.replace("[masked]", "#"), quoted);
        }
        let long = quote("é ".repeat(999).as_bytes(), &url, &headers);
        assert!(long.ends_with("...") && long.len() <= limits::QUOTED_BYTES_MAX + 3);
    }
}
