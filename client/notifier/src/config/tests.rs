use super::*;

const SECRET: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";

fn parse(text: &str) -> Result<Config, Vec<String>> {
    Config::parse(text, Path::new("/nonexistent"))
}

fn with_url(url: &str, more: &str) -> Result<Config, Vec<String>> {
    parse(&format!(
        "[[endpoint]]\nname = 'a'\nsecret = '{SECRET}'\nallow_http = true\nurl = '{url}'\n{more}"
    ))
}

/// Returns the endpoint `a`, with `more` lines. Needs a runtime.
pub(crate) fn endpoint(more: &str) -> Endpoint {
    let config = with_url("http://a.invalid/", more);
    config.expect("valid").endpoints.remove(0)
}

#[track_caller]
fn assert_errors(result: Result<Config, Vec<String>>, wanted: &[&str]) {
    let errors = result.err().expect("invalid");
    assert_eq!(errors.len(), wanted.len(), "{errors:#?}");
    for (error, start) in errors.iter().zip(wanted) {
        assert!(error.starts_with(start), "{error}");
        assert!(!error.contains("hush"), "{error}");
    }
}

#[tokio::test]
async fn every_error_has_a_location_and_quotes_no_secret() {
    let text = "\
[cluster]
nodes = ['a:1', 'b']
token_file = 'hlt_hush'
[[endpoint]]
name = 'a'
url = 'http://a.invalid/hush'
secret = 'hush'
kinds = ['announced', 'clue_solved']
hunts = []
retrys = 3
[[endpoint]]
name = 'a'
format = 'slack'
backoff = 5
[scoreboard]
hunts = ['h']
rows = 0
";
    assert_errors(
        parse(&text.replace('\n', "\r\n")),
        &[
            "line 2, column 17: nodes: endpoint \"b\" is not of the form host:port",
            "line 3, column 14: token_file: the name of a file is needed",
            "line 6, column 7: url: use https",
            "line 7, column 10: secret: a secret is whsec_",
            "line 8, column 23: kinds: \"clue_solved\" is an effect",
            "line 9, column 9: hunts: the list is empty",
            "line 10, column 1: unknown key \"retrys\"; did you mean `retries`?",
            "line 11, column 1: url: this key is missing",
            "line 12, column 8: name: another endpoint",
            "line 14, column 11: backoff: text in quotation marks",
            "line 15, column 1: token_file: the scoreboard needs an identity of its own",
            "line 17, column 8: rows: a whole number from 1 to 1000",
        ],
    );
    assert_errors(
        parse("a = hush\nb = “hush”\n"),
        &["line 1, column 5", "line 2, column 5"],
    );
    assert_errors(parse(""), &["line 1, column 1: endpoint: the file needs"]);
    assert_errors(
        parse("[endpoint]"),
        &["line 1, column 1: endpoint: tables that"],
    );
}

#[tokio::test]
async fn secrets_come_from_files_and_their_errors_quote_none() {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("url", "http://a.invalid/hush\n"),
        ("secret", SECRET),
        ("headers", "A: hush\r\n\r\nB: b:c\r\n"),
    ] {
        std::fs::write(dir.path().join(name), text).expect("written");
    }
    let start = "[[endpoint]]\nname = 'a'\nallow_http = true\nurl_file = 'url'\n";
    let parse = |more: &str| Config::parse(&format!("{start}{more}"), dir.path());
    let config = parse("secret_file = 'secret'\nheaders_file = 'headers'");
    let endpoint = config.expect("valid").endpoints.remove(0);
    assert_eq!(endpoint.url.path(), "/hush");
    assert_eq!((endpoint.secrets.len(), endpoint.headers.len()), (1, 2));

    assert_errors(
        with_url("http://a.invalid/", "headers = 'hush'"),
        &["line 6, column 11: headers: up to 64 lines"],
    );
    let invalid = "\
secret_file = 'whsec_hush'
url = 'http://a.invalid/hush'
headers = 'Host: hush'
proxy = 'socks5://ada:hush@a.invalid'";
    assert_errors(
        parse(invalid),
        &[
            "line 4, column 12: url_file: give this key or url, not both",
            "line 5, column 15: secret_file: reading it: No such file",
            "line 7, column 11: headers: the header host cannot be set",
            "line 8, column 9: proxy: a URL such as http://proxy",
        ],
    );
}

#[tokio::test]
async fn a_filter_for_private_events_needs_an_endpoint_without_the_public_view() {
    let with = |settings: &str, filter: &str| {
        with_url("http://a.invalid/", &format!("{settings}\n{filter}"))
    };
    for (filter, place) in [
        ("custom_types = ['position']", "column 16: custom_types"),
        ("kinds = ['custom']", "column 10: kinds"),
        ("kinds = ['announced', 'hint_taken']", "column 23: kinds"),
        ("effects = ['answer_wrong']", "column 12: effects"),
    ] {
        let error = format!("line 7, {place}: this endpoint gets the public view");
        for public in ["format = 'slack'", "public_view = true"] {
            assert_errors(with(public, filter), &[&error]);
        }
        for private in [
            "",
            "format = 'slack'\npublic_view = false",
            "format = 'discord'\nanswers = true",
        ] {
            assert!(with(private, filter).is_ok(), "{private} {filter}");
        }
    }
    let solves = "kinds = ['announced', 'clue_attempted']\neffects = ['clue_solved']";
    assert!(with("format = 'slack'", solves).is_ok());
}

#[tokio::test]
async fn urls_are_checked() {
    for (url, error) in [
        ("http://127.0.0.1/", "127.0.0.1 is not a public address"),
        (
            "http://[::ffff:10.0.0.1]/",
            "::ffff:10.0.0.1 is not a public address",
        ),
        ("http://[fe80::1%25lo]/", "a URL such as"),
        ("http://ada:hush@a.invalid/", "a user or a password"),
        ("http://a.invalid:99999/", "the port is invalid"),
        ("ftp://a.invalid/", "a URL such as"),
        ("a.invalid", "a URL such as"),
    ] {
        assert_errors(
            with_url(url, ""),
            &[&format!("line 5, column 7: url: {error}")],
        );
    }
    assert!(with_url("http://[::1]:80/", "allow_private = true").is_ok());
}
