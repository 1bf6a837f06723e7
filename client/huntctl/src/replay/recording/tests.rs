//! Files of guesses, as people and programs write them.

use proptest::prelude::*;

use super::*;

fn parse(text: &str) -> Result<Recording, String> {
    parse_with(text, "")
}

fn parse_with(text: &str, flags: &str) -> Result<Recording, String> {
    let command = Layout::augment_args(clap::Command::new("replay").no_binary_name(true));
    let matches = command.try_get_matches_from(flags.split_whitespace());
    let layout = clap::FromArgMatches::from_arg_matches(&matches.map_err(|it| it.to_string())?);
    Recording::parse(text.as_bytes(), &layout.expect("they match"))
}

fn names(named: &[Named]) -> Vec<&str> {
    named.iter().map(|it| it.name.as_str()).collect()
}

/// Returns what a replay would send of each guess.
fn sent(recording: &Recording) -> Vec<String> {
    let line = |it: &Guess| {
        let (team, puzzle) = (
            &recording.teams[it.team],
            &recording.puzzles[it.puzzle].named,
        );
        let time = huntlog_util::time::format_time(&it.time);
        format!("{time} {} {} {} {}", team.id, puzzle.id, it.text, it.right)
    };
    recording.guesses.iter().map(line).collect()
}

#[test]
fn every_dialect_gives_the_same_guesses() {
    let wanted = [
        "2024-07-01T08:00:00Z team-001 Dock rope false",
        "2024-07-01T08:05:00Z team-001 Dock knot true",
    ];
    let header = "time,team,puzzle,guess,verdict";
    let (first, second) = (
        "2024-07-01T08:00Z,Sea Dogs,Dock,rope",
        "2024-07-01T08:05Z,Sea Dogs,Dock,knot",
    );
    let plain = format!("{header}\n{first},N\n{second},Y\n");
    let local = plain.replace("T08", " 10").replace("Z,", ":00,");
    for (text, flags, note) in [
        (plain.clone(), "", ""),
        (plain.replace(',', ";"), "", ""),
        (plain.replace(',', "\t"), "", ""),
        (
            plain
                .replace(',', " , ")
                .replace("Sea Dogs", "\"Sea Dogs\"\u{a0}"),
            "",
            "line 2 and 1 other: spaces",
        ),
        (plain.replace('\n', ",,\n  \n,,,,\n"), "", ""),
        (
            format!("sep=;\nGuesses, day 1\n{}", plain.replace(',', ";")),
            "",
            "line 1 and 1 other: skipped as a title",
        ),
        (
            format!("{header}\n{second},Y\n{first},N"),
            "",
            "line 3 is earlier",
        ),
        (
            format!("{header}\n{first},False\n{first},\n{second},TRUE"),
            "",
            "line 3: skipped",
        ),
        (format!("{header}\n{first},f\n{second},t"), "", ""),
        (
            format!("{first},n\n{second},F"),
            "--no-header",
            "line 2: verdict F is taken for a free answer",
        ),
        (
            format!("N,{first}\nY,{second}"),
            "--no-header --columns time=2,team=3,puzzle=4,guess=5,verdict=1",
            "",
        ),
        (
            plain.replace("guess,verdict", "Try,OK"),
            "--columns guess=try,verdict=5",
            "",
        ),
        (
            plain.replacen("Sea Dogs,Dock,k", "SEA  dogs\u{200b},dock,k", 1),
            "--merge-names",
            "team \"SEA  dogs\\u{200b}\" is taken for \"Sea Dogs\"",
        ),
        (local.clone(), "--timezone Europe/Berlin", ""),
        (local.clone(), "--timezone +02:00", ""),
        (
            local.replace("2024-07-01 10", "7/1/2024-8"),
            "--time-format %m/%d/%Y-%H:%M:%S --timezone UTC",
            "",
        ),
        (
            local
                .replace("2024-07-01 ", "01.07.24-")
                .replace(":00,", "+0200,"),
            "--time-format %d.%m.%y-%H:%M%z",
            "",
        ),
        (local.replace(":00,", ":00 +0200,"), "", ""),
        (plain.replace("2024-07-01T08:00Z", "1719820800"), "", ""),
        (plain.replace("2024-07-01T08:00Z", "1719820800.00"), "", ""),
        (plain.replace("T08:00Z", " 8:00 UTC"), "", ""),
    ] {
        let recording = parse_with(&text, flags).unwrap_or_else(|it| panic!("{text}: {it}"));
        assert_eq!(sent(&recording), wanted, "{text}");
        let notes = recording.notes.concat();
        assert!(
            notes.starts_with(note) && notes.is_empty() == note.is_empty(),
            "{text}: {notes}"
        );
    }
    let numbered = "--columns time=1,team=2,puzzle=3,guess=4,verdict=5";
    for (text, flags, advice) in [
        (local.clone(), "", "give --timezone"),
        (local.replace('-', "/"), "", "give --time-format"),
        (
            local.clone(),
            "--time-format %D",
            "does not fit --time-format",
        ),
        (
            plain.replace("2024", "24"),
            "--time-format %Y-%m-%dT%H:%MZ",
            "needs %y",
        ),
        (
            format!("{first},N\n{second},Y"),
            "",
            "line 1, `2024-07-01T08:00Z,Sea Dogs,Dock,rope,N`, has no header",
        ),
        (
            format!("{first},N\n{second},Y"),
            numbered,
            "give --no-header",
        ),
        (
            plain.replace("guess", "try"),
            "",
            "has no column `guess`; name the columns with --columns",
        ),
        (plain.clone(), "--columns team=3", "no column of its own"),
        (
            format!("{header}\n{first},F"),
            "",
            "may be false or a free answer",
        ),
        (
            local.replace("07-01 10", "03-31 02"),
            "--timezone Europe/Berlin",
            "does not exist",
        ),
        (local, "--timezone Mars", "give a zone"),
    ] {
        let error = parse_with(&text, flags).expect_err(&text);
        assert!(error.contains(advice), "{text}: {error}");
    }
}

#[test]
fn a_newest_first_file_is_reversed_including_equal_timestamps() {
    let rows = ["10:05Z,t,p,c,Y", "10:05Z,t,p,b,N", "10:00Z,t,p,a,N"]
        .map(|it| format!("2024-07-01T{it}\n"));
    let recording = parse_with(&rows.concat(), "--no-header").expect("valid");
    assert!(
        recording
            .guesses
            .iter()
            .map(|it| &it.text)
            .eq(["a", "b", "c"])
    );
}

#[test]
fn an_invalid_puzzle_name_gets_a_derived_id_and_a_note() {
    let puzzles = [
        "a",
        &"x".repeat(200),
        "puzzle-2",
        "We \u{2764}\u{fe0f} it",
        "e\u{301}",
        "\u{e9}",
    ];
    let rows = puzzles.map(|puzzle| format!("2024-07-01T10:00Z,t,{puzzle},g,N\n"));
    let recording = parse_with(&rows.concat(), "--no-header").expect("valid");
    let named = Vec::from_iter(recording.puzzles.into_iter().map(|it| it.named));
    let ids = named.iter().map(|it| &it.id);
    assert!(ids.eq(["a", "puzzle-2'", "puzzle-2", "We \u{2764} it", "\u{e9}"]));
    assert_eq!(names(&named), puzzles[..5]);
    assert_eq!(recording.notes.len(), 3, "{:?}", recording.notes);
}

/// Parses rows without a header, after giving each a time.
fn parse_rows(rows: &[&str], flags: &str) -> Result<Recording, String> {
    let rows = rows.iter().map(|row| format!("2024-07-01T10:00Z,{row}\n"));
    parse_with(&String::from_iter(rows), &format!("--no-header {flags}"))
}

#[test]
fn spellings_that_share_a_solve_are_different_names() {
    let rows = [
        "Owls,p,x,Y",
        "owls,q,y,Y",
        "Gulls,p,x,Y",
        "gulls,q,y,Y",
        "owls,p,x,Y",
    ];
    let refused = parse_rows(&rows, "").expect_err("ambiguous");
    assert!(
        refused.starts_with(r#""Gulls" and "gulls" may be one team"#),
        "{refused}"
    );
    let refused = parse_rows(&["t,P,x,Y", "u,p,x,Y"], "").expect_err("ambiguous");
    assert!(refused.contains("one puzzle or two"), "{refused}");
    let recording = parse_rows(&rows, "--merge-names").expect("valid");
    assert_eq!(names(&recording.teams), ["Owls", "owls", "Gulls"]);
    assert!(recording.notes[0].contains("stay apart"));
    let exact = parse_rows(&rows, "--exact-names").expect("valid");
    assert_eq!(names(&exact.teams), ["Owls", "owls", "Gulls", "gulls"]);
    assert_ne!(exact.digest, recording.digest);
    let puzzles = parse_rows(&["t,P,x,Y", "t,p,y,Y"], "").expect("valid");
    assert_eq!(puzzles.puzzles.len(), 2);
}

#[test]
fn two_encodings_of_a_name_are_one_name_and_another_accent_is_not() {
    let rows = [
        "Caf\u{e9},\u{e9}t\u{e9},x,Y",
        "Cafe\u{301},\u{e9}t\u{e9},x,Y",
        "Caf\u{e8},e\u{301}te\u{301},x,Y",
        "Cafe,\u{e9}t\u{e9},x,Y",
    ];
    for flags in ["", "--exact-names", "--merge-names"] {
        let recording = parse_rows(&rows, flags).expect(flags);
        assert_eq!(names(&recording.teams), ["Caf\u{e9}", "Caf\u{e8}", "Cafe"]);
        assert_eq!(recording.puzzles.len(), 1, "{flags}");
    }
}

#[test]
fn a_recorded_time_in_the_night_of_a_clock_change_is_taken() {
    for (local, utc) in [
        ("2024-03-31T02:30", "2024-03-31T01:30:00Z"),
        ("2024-10-27T02:30", "2024-10-27T00:30:00Z"),
    ] {
        let row = format!("{local}[Europe/Berlin],t,p,x,Y");
        let recording = parse_with(&row, "--no-header").expect(local);
        assert_eq!(sent(&recording), [format!("{utc} team-001 p x true")]);
    }
}

#[test]
fn teams_that_look_the_same_get_different_ids() {
    let recording = parse_rows(&["a\u{200b},p,x,Y", "a,p,x,Y"], "").expect("valid");
    assert!(
        recording
            .teams
            .iter()
            .map(|it| &it.id)
            .eq(["team-001", "team-002"])
    );
}

#[test]
fn a_puzzle_is_exact_if_either_default_rule_would_change_a_verdict() {
    for (wrong, right, is_exact) in [
        ("1 2", "12", true),
        ("1030", "10:30", true),
        ("-5", "5", false),
    ] {
        let rows = [format!("t,p,{wrong},N"), format!("t,p,{right},Y")];
        let recording = parse_rows(&[&rows[0], &rows[1]], "").expect("valid");
        assert_eq!(recording.puzzles[0].is_exact, is_exact, "{wrong}");
    }
}

#[test]
fn bad_rows_are_skipped_and_reported_only_on_request() {
    let long = format!("t,p,{},incorrect", "x".repeat(14_000));
    let rows = [
        "t,p,a,ratelimited",
        "t,p,b,partial",
        "t,p,c,ratelimited",
        &long,
        "t,p,d,correct",
    ];
    let error = parse_rows(&rows, "").expect_err("unknown verdicts");
    assert!(
        error.starts_with("line 1: verdict") && error.contains("--skip-bad-rows"),
        "{error}"
    );
    let recording = parse_rows(&rows, "--skip-bad-rows").expect("valid");
    assert_eq!(sent(&recording), ["2024-07-01T10:00:00Z team-001 p d true"]);
    let notes = [
        "line 1 and 1 other: skipped, verdict \"ratelimited\"",
        "line 2: skipped, verdict \"partial\"",
        "line 4: skipped, guess has 14000 bytes",
    ];
    assert_eq!(recording.notes.len(), notes.len());
    for (note, start) in recording.notes.iter().zip(notes) {
        assert!(note.starts_with(start), "{note}");
    }
    let error = parse_rows(&rows[..2], "--skip-bad-rows").expect_err("no row is left");
    assert!(error.starts_with("line 1: verdict"), "{error}");
}

#[test]
fn a_puzzle_gets_the_points_of_its_first_solve() {
    let rows = [
        "a,p,w,N,0",
        "a,p,x,Y,30.0",
        "b,p,x,Y,20",
        "a,q,w,N,5",
        "a,r,x,Y,",
    ];
    let points = |it: &Recording| Vec::from_iter(it.puzzles.iter().map(|it| it.points));
    let recording = parse_rows(&rows, "--columns points=6").expect("valid");
    assert_eq!(points(&recording), [30, 5, 1]);
    assert!(recording.notes[0].starts_with("line 3: the points differ"));
    let plain = parse_rows(&rows, "").expect("valid");
    assert_eq!(points(&plain), [1, 1, 1]);
    assert_ne!(plain.digest, recording.digest);
    // Sessions are named by the digest, so a replay can be resumed only while it stays the same.
    assert_eq!(
        hex::encode(recording.digest),
        "1c6528773189f14105c6b0c908e8877393a888e65f1ae91c7dac1b3200e4efde"
    );
    let error = parse_rows(&["a,p,x,Y,2.5"], "--columns points=6").expect_err("a fraction");
    assert_eq!(
        error,
        "line 1: points \"2.5\" is not a whole number from 0 to 4294967295"
    );
}

#[test]
fn columns_are_found_by_name_and_fields_may_hold_anything() {
    let recording = parse(
        "\u{feff}verdict,note,guess,puzzle,team,time\n\
         N,x,\"SAY \"\"AH\"\", then\nGO\",Visitor’s Guide,Ünïcode 🦆,2018-03-16T19:18:19Z\n\
         Y,,42,Visitor’s Guide,Ünïcode 🦆,2018-03-16T20:18:20.5+01:00\n",
    )
    .expect("valid");
    assert_eq!(names(&recording.teams), ["Ünïcode 🦆"]);
    assert_eq!(recording.puzzles[0].named.name, "Visitor’s Guide");
    assert_eq!(recording.guesses[0].text, "SAY \"AH\", then\nGO");
    assert_eq!(recording.guesses[0].line, 2);
    assert_eq!(recording.guesses[1].line, 4);
    assert_eq!(recording.guesses[1].time.nanos, 500_000_000);
    assert_eq!(
        recording.puzzles[0].answers,
        BTreeSet::from(["42".to_owned()])
    );
}

#[test]
fn each_fault_is_named_with_its_line() {
    let good = "time,team,puzzle,guess,verdict\n2018-03-16T19:18:19Z,t,p,g,Y\n";
    for (text, fault) in [
        (
            "time,team,guess,verdict\n",
            "line 1, `time,team,guess,verdict`, has no column `puzzle`",
        ),
        ("", "the file is empty"),
        ("time,team,puzzle,guess,verdict\n", "no guess"),
        (
            &format!("{good}yesterday,t,p,g,N\n"),
            "line 3: time \"yesterday\"",
        ),
        (
            &format!("{good}2018-03-16T25:00:00Z,t,p,g,N\n"),
            "line 3: time",
        ),
        (
            &format!("{good}2018-03-16T19:18:19Z,t,p,g,maybe\n"),
            "line 3: verdict \"maybe\"",
        ),
        (
            &format!("{good}2018-03-16T19:18:19Z,,p,g,N\n"),
            "line 3: team is empty",
        ),
        (
            &format!("{good}2018-03-16T19:18:19Z,t,p,g\n"),
            "line 3: 4 fields, and the first row has 5",
        ),
        (
            &format!("{good}2018-03-16T19:18:19,t,p,g,N\n"),
            "line 3: time \"2018-03-16T19:18:19\" has no UTC offset",
        ),
        (
            &format!(
                "{good}2018-03-16T19:18:19Z,t,p,{},N\n",
                "g".repeat(10 << 20)
            ),
            "line 3: guess has 10485760 bytes",
        ),
        // In each of these, a lenient CSV reader would take two rows for one.
        (
            &format!(
                "{good}2018-03-16T19:18:19Z,t,p,\"5 in,N\n2018-03-16T19:18:19Z,t,p,6\" in,N\n"
            ),
            "line 3, column 26: this quoted field",
        ),
        (
            &format!("{good}2018-03-16T19:18:19Z,t,p,g,\"N\n2018-03-16T19:18:19Z,t,p,g,N\n"),
            "line 3, column 28: this quoted field",
        ),
        (
            "time,team,team,puzzle,guess,verdict\n",
            "two columns `team`",
        ),
        // Lines end in CR alone, and an empty one counts.
        (
            "time,team,puzzle,guess,verdict\r\r2018-03-16T19:18:19Z,t,p,g,Y\r\rx,t,p,g,N\r",
            "line 5: time \"x\"",
        ),
    ] {
        let error = parse(text).expect_err(text);
        assert!(error.contains(fault), "{text:?}: {error}");
    }
    let invalid = Recording::parse(
        b"time,team,puzzle,guess,verdict\nx,\xff,p,g,N\n",
        &Layout::default(),
    );
    let error = invalid.expect_err("not UTF-8");
    assert!(error.contains("line 2"), "{error}");
}

#[test]
fn exact_matching_is_inferred_from_a_puzzles_verdicts() {
    for (right, wrong, is_exact) in [
        ("5", "6", false),
        ("5", "5", false),
        ("東京", "?", false),
        ("5", "5.", true),
        ("flag{a}", "FLAG{A}", true),
        ("?!", "x", true),
    ] {
        let text = format!("2018-03-16T19:18Z,t,p,{wrong},N\n2018-03-16T19:19Z,t,p,{right},Y");
        let recording = parse_with(&text, "--no-header").expect("valid");
        assert_eq!(recording.puzzles[0].is_exact, is_exact, "{text}");
        assert_eq!(recording.notes.len(), usize::from(is_exact));
    }
}

#[test]
fn common_csv_quoting_and_line_endings_parse() {
    let rows = [
        "Time, TEAM ,puzzle,guess,verdict",
        "2018-03-16T19:18:19Z,\"a \"\"b\"\", c\",p,,N",
        "",
        "2018-03-16t21:18:19.250+02:00,t,p,5\" pipe,N",
    ];
    for end in ["\n", "\r\n", "\r"] {
        for last in ["", end, &end.repeat(3)] {
            let recording = parse(&format!("{}{last}", rows.join(end))).expect("valid");
            let lines: Vec<usize> = recording.guesses.iter().map(|g| g.line).collect();
            assert_eq!(lines, [2, 4], "{end:?} {last:?}");
            assert_eq!(names(&recording.teams), ["a \"b\", c", "t"]);
            assert_eq!(recording.guesses[1].text, "5\" pipe");
        }
    }
}

#[test]
fn a_recording_with_too_many_puzzles_is_rejected() {
    let row = |n: usize| format!("2018-03-16T19:18:19Z,t,{n},g,N\n");
    let file = |rows: usize| {
        let rows: String = (0..rows).map(row).collect();
        parse(&format!("time,team,puzzle,guess,verdict\n{rows}"))
    };
    assert_eq!(
        file(limits::HUNT_CLUES).expect("just enough").puzzles.len(),
        limits::HUNT_CLUES
    );
    let error = file(limits::HUNT_CLUES + 1).expect_err("one too many");
    assert!(error.starts_with("line 4098: too many puzzles"), "{error}");
}

/// A field of a recording, as bytes.
fn field() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        Just(b"2018-03-16T19:18:19Z".to_vec()),
        Just(b"+292278994-08-17T07:12:55Z".to_vec()),
        Just(b"Y".to_vec()),
        Just(b"N".to_vec()),
        Just(Vec::new()),
        "\\PC{0,8}".prop_map(String::into_bytes),
        prop::collection::vec(any::<u8>(), 0..8),
        Just(b"\"a \"\"quoted\"\" one,\nof two lines\"".to_vec()),
    ]
}

fn lines(fields: &[Vec<Vec<u8>>]) -> Vec<u8> {
    let lines: Vec<_> = fields.iter().map(|fields| fields.join(&b',')).collect();
    lines.join(&b'\n')
}

proptest! {
    /// `PROPTEST_CASES` makes the run longer.
    #[test]
    fn parsing_arbitrary_bytes_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..512),
        rows in prop::collection::vec(prop::collection::vec(field(), 0..7), 0..8),
    ) {
        let header = b"time,team,puzzle,guess,verdict\n";
        for file in [
            bytes.clone(),
            lines(&rows),
            [&header[..], &bytes].concat(),
            [&header[..], &lines(&rows)].concat(),
        ] {
            match Recording::parse(&file, &Layout::default()) {
                Ok(recording) => {
                    prop_assert!(!recording.guesses.is_empty());
                    for guess in &recording.guesses {
                        prop_assert!(guess.team < recording.teams.len());
                        prop_assert!(guess.puzzle < recording.puzzles.len());
                    }
                }
                Err(error) => prop_assert!(!error.is_empty()),
            }
        }
    }
}

#[test]
fn bad_quotes_titles_and_separators_lose_no_guess_silently() {
    let (header, time) = ("time,team,puzzle,guess,verdict", "2024-07-01T10:00Z");
    let merged = format!("{header}\n{time},x,p,\"5 inch,N\n{time},y,p,a,Y\n{time},x,p,6\",N");
    assert!(
        parse(&merged)
            .expect_err("it hides y")
            .contains("runs into the next guess")
    );
    let titled = format!("Guess log,exported,{time}\n{header}\n{time},x,p,a,Y");
    assert_eq!(parse(&titled).expect("valid").guesses.len(), 1);
    let listed = parse_with(&format!("{time};x;p;a,b,c,d,e;Y"), "--no-header");
    assert_eq!(listed.expect("valid").guesses[0].text, "a,b,c,d,e");
    let mixed = format!("{header}\n{time},x,p,a,True\n{time},y,p,b,F\n{time},z,p,c,N");
    assert!(
        parse(&mixed)
            .expect_err("ambiguous")
            .contains("may be false")
    );
}

#[test]
fn a_files_own_verdicts_get_their_meaning_from_flags() {
    let rows = ["rope,Nope.", "mast,limited", "knot,Score=1"]
        .map(|row| format!("2024-07-01T08:00Z,Gulls,Dock,{row}\n"));
    let text = format!("time,team,puzzle,guess,verdict\n{}", rows.concat());
    assert!(parse(&text).unwrap_err().contains("--verdict"));
    let flags = "--verdict NOPE.=wrong --verdict score=1=right --verdict limited=skip";
    let recording = parse_with(&text, flags).unwrap();
    assert_eq!(
        sent(&recording),
        [
            "2024-07-01T08:00:00Z team-001 Dock rope false",
            "2024-07-01T08:00:00Z team-001 Dock knot true"
        ]
    );
    assert!(recording.notes.concat().contains("skipped by --verdict"));
    for bad in ["Nope.", "=right", "Nope.=maybe"] {
        let error = parse_with(&text, &format!("--verdict {bad}")).unwrap_err();
        assert!(error.contains("right, wrong or skip"), "{error}");
    }
}
