use std::collections::BTreeSet;
use std::path::Path;

use super::*;

/// Parses a file with the identity `a`. `rest` begins in line 4.
fn parse(roles: &str, rest: &str) -> Result<Access, AccessError> {
    let text = format!("[[identity]]\nname = 'a'\nroles = [{roles}]\n{rest}");
    Access::parse(Path::new("f"), &text)
}

fn token_line(token: &str) -> String {
    format!("token_sha256 = ['{}']", hex::encode(hash_token(token)))
}

#[test]
fn each_error_has_a_location_and_quotes_no_token() {
    let shared = format!(
        "{0}\n[[identity]]\nname = 'b'\nroles = []\n{0}",
        token_line("t")
    );
    for (roles, rest, told) in [
        (
            "'writer'",
            "",
            "f:3:10: unknown role `writer`, expected one of `producer`",
        ),
        ("", "hunt = ['x']", "f:4:1: unknown field `hunt`"),
        ("", "hunts = []", "f:4:9: an empty `hunts` matches nothing"),
        (
            "",
            "sessions = ['a', '*b']",
            "f:4:18: this pattern of `sessions`",
        ),
        ("", "hunts = ['']", "f:4:10: this pattern of `hunts`"),
        (
            "",
            "token_sha256 = ['hlt_secret']",
            "f:4:17: `token_sha256` is",
        ),
        (
            "",
            "token_sha256 = 'hlt_secret'",
            "f:4:16: `token_sha256` is",
        ),
        ("", "quota = { subscriptions = 0 }", "a number above 0"),
        ("", "expires = 2030-01-01", "f:4:11: `expires` needs"),
        ("'public'", "answers = true", "needs the role `reader`"),
        (
            "",
            "[[identity]]\nname = 'a'\nroles = []",
            "f:5:8: an earlier",
        ),
        (
            "",
            "[[identity]]\nname = 'node/1'\nroles = []",
            "f:5:8: a name has",
        ),
        ("", &shared, "f:8:17: this token is listed twice"),
    ] {
        let error = parse(roles, rest).expect_err(told).to_string();
        assert!(error.contains(told) && !error.contains("secret"), "{error}");
    }
    assert!(Access::parse(Path::new("f"), "# emptied").is_err());
}

#[test]
fn a_scope_has_exact_ids_and_prefixes_in_both_unicode_forms() {
    let access = parse("", "hunts = ['one', 'cafe*']").expect("sound");
    let reaches = |hunt| access.identities()["a"].reaches_hunt(hunt);
    assert_eq!(["one", "cafe", "cafe-ü"].map(reaches), [true; 3]);
    assert_eq!(
        ["", "one2", "One", "café", "cafe\u{301}"].map(reaches),
        [false; 5]
    );
}

#[test]
fn the_hash_changes_with_every_rule_but_not_with_formatting() {
    let hash = |roles, rest: &str| parse(roles, rest).expect("sound").hash().to_owned();
    assert_eq!(
        hash("'reader', 'admin'", ""),
        hash("'admin','reader'", "hunts = ['*'] # all")
    );
    assert_ne!(hash("'reader'", ""), hash("'admin'", ""));
    let changes = [
        "",
        "hunts = ['x']",
        "sessions = ['x']",
        "lifecycle = true",
        "answers = true",
        "quota.events_per_second = 1",
        "quota.bytes_per_second = 1",
        "quota.subscriptions = 1",
        "expires = 2030-01-01T00:00:00+02:00",
        &token_line("t"),
        &token_line("u"),
    ];
    assert_eq!(
        BTreeSet::from(changes.map(|rest| hash("'reader'", rest))).len(),
        changes.len()
    );
}

#[test]
fn a_scope_selects_what_a_scan_finds_and_skips_the_rest() {
    let names = ["a", "a!", "ab", "abc", "b", "ba", "z", "z!", "zz"].map(String::from);
    let table: BTreeSet<_> = (0..100).map(|n| format!("m{n}")).chain(names).collect();
    let patterns = ["a", "a!", "a*", "ab*", "b", "c*", "z", "z!*"];
    let scope = Scope(Some(patterns.map(String::from).into()));
    for after in table.iter().map(|id| Some(id.as_str())).chain([None]) {
        let visited = std::cell::Cell::new(0);
        let selected = Vec::from_iter(scope.select_rows(
            after,
            |id| table.get(id),
            |id| {
                let rows = table.iter().skip_while(move |row| row.as_str() <= id);
                rows.inspect(|_| visited.set(visited.get() + 1))
            },
            |row| row.as_str(),
        ));
        let wanted = |id: &&String| Some(id.as_str()) > after && scope.pattern_for(id).is_some();
        assert_eq!(selected, Vec::from_iter(table.iter().filter(wanted)));
        assert!(visited.get() <= selected.len() + patterns.len());
    }
}

#[test]
fn a_token_for_another_identity_is_ignored_with_a_warning() {
    let hash = hash_token("t");
    for ending in ["\n", "\r\n\r\n  "] {
        let lines = |name| token_lines(name, &hash).replace('\n', ending);
        let own = parse("", &lines("a")).expect("sound");
        assert!(own.holder_of(&hash).is_some() && own.warnings().is_empty());
        let other = parse("", &lines("scoreboard")).expect("the other rules hold");
        assert_eq!(other.holder_of(&hash), None);
        let warning = &other.warnings()[0];
        assert!(
            warning.starts_with("f:")
                && warning.contains("made for `scoreboard`, but is listed under `a`"),
            "{warning}"
        );
    }
}

#[test]
fn a_spiffe_id_is_a_valid_identity_name() {
    for (name, is_sound) in [
        ("spiffe://example.org/ns/game_1", true),
        ("spiffe://example.org/", false),
        ("spiffe://example.org/*", false),
        ("https://example.org/game", false),
    ] {
        assert_eq!(check_identity_name(name).is_ok(), is_sound, "{name}");
    }
}

#[test]
fn a_type_error_names_the_key_and_no_rust_type() {
    let text = "[[identity]]\nname = 'a'\nroles = ['admin']\nquota = 5";
    let error = Access::parse(Path::new("a"), text).expect_err("no table");
    let fault = "a:4:9: `quota`: invalid type: integer `5`, expected a table";
    assert_eq!(error.to_string(), fault);
}
