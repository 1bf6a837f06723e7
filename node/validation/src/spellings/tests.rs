use super::*;

const RULE: AnswerRule = AnswerRule::DigitGroups;

fn solves(right: &str, typed: &str) -> bool {
    let answers = [vec![right.to_owned()], spellings(right, RULE)].concat();
    let form = RULE.normalise(typed);
    answers.iter().any(|it| RULE.normalise(it) == form)
}

/// Each row has a right answer, texts that solve it, and texts that do not.
type Row = (
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
);

#[track_caller]
fn assert_rows(rows: &[Row]) {
    let mut faults = Vec::new();
    for (right, accepted, refused) in rows {
        let missed = accepted.iter().filter(|typed| !solves(right, typed));
        faults.extend(missed.map(|typed| format!("{typed} does not solve {right}")));
        let taken = refused.iter().filter(|typed| solves(right, typed));
        faults.extend(taken.map(|typed| format!("{typed} solves {right}")));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
#[rustfmt::skip]
fn coordinates_keep_their_points_and_signs() {
    assert_rows(&[
        ("52.5163, 13.3777", &["52.5163,13.3777", "52.5163 13.3777", "52,5163; 13,3777", "52,5163, 13,3777", "52.5163° 13.3777°", "52.5163/13.3777"], &["13.3777, 52.5163", "525.163, 13.3777", "52.5163, -13.3777"]),
        ("52.5163,13.3777", &["52.5163, 13.3777", "52,5163 13,3777"], &["52.516313.3777"]),
        ("52,5163; 13,3777", &["52.5163,13.3777", "52.5163 13.3777"], &[]),
        ("-33.8568, 151.2153", &["-33.8568,151.2153", "−33,8568 151,2153"], &["33.8568, 151.2153"]),
        ("40.6892, -74.0445", &["40.6892 -74.0445", "40.6892,-74.0445", "40,6892 –74,0445"], &["40.6892, 74.0445"]),
        ("N 52° 30.978 E 013° 22.662", &["N52 30.978 E013 22.662", "n52º30,978' e13º22,662'", "N 52 30 978 E 013 22 662"], &["N52 30.978 W013 22.662", "N5 230.978 E013 22.662"]),
        ("52°30'59\"N", &["52° 30′ 59″ N", "52 30 59 n", "52°30’59”N"], &["52°30'59\"S"]),
        ("(5, 7)", &["(5,7)", "5 7", "5;7", "(5|7)"], &["57", "(7, 5)", "5/7"]),
        ("(5,7)", &["5, 7"], &["57"]),
        ("(2, 34)", &["2,34"], &["(23, 4)"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn numbers_take_the_separators_of_any_country() {
    assert_rows(&[
        ("2.718", &["2,718", "٢٫٧١٨"], &["2718", "27.18", "2 718"]),
        ("-2.5", &["−2,5"], &["2.5", "-25", "-2 5"]),
        ("0.25", &[".25", "0,25"], &["25", "025"]),
        ("25", &["25!", "= 25", "25 🎉", "２５"], &["2.5", ".25", "-25", "2^5", "2/5", "2:5", "<25", "25+"]),
        ("2500", &["2,500", "2.500", "2 500", "2'500"], &["25.00", "250.0"]),
        ("25,000", &["25000", "25.000", "25 000"], &["25", "2500"]),
        ("25.000", &["25000", "25,000"], &["25"]),
        ("1,234,567.8", &["1234567.8", "1.234.567,8", "1 234 567,8", "12,34,567.8"], &["12345678"]),
        ("3/4", &["¾", "3 / 4"], &["34", "3.4", "3 4"]),
        ("2 3/4", &["2¾", "2-3/4"], &["23/4", "234"]),
        ("23/4", &[], &["2¾", "234"]),
        ("$1,500", &["1500", "1.500 €"], &["15"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn codes_dates_and_times_take_any_separator() {
    assert_rows(&[
        ("18-32-05", &["18 32 05", "183205", "18,32,05", "18, 32, 05", "18/32/05", "18.32.05"], &["1-832-05", "18-32-5"]),
        ("183205", &["18-32-05", "183 205", "1 8 3 2 0 5"], &["1832.05"]),
        ("007", &["0-0-7", "0,0,7"], &["7", "0.07"]),
        ("4, 8, 15", &["4-8-15", "4,8,15", "4 > 8 > 15", "4→8→15", "4815"], &["48, 15", "4+8+15"]),
        ("555-0199", &["5550199", "555.0199"], &[]),
        ("5550199", &["555-0199"], &[]),
        ("(212) 555-0199", &["212-555-0199", "2125550199", "212 5550199"], &[]),
        ("1-800-TREASURE", &["1800treasure"], &[]),
        ("1939–1945", &["1939 1945", "1939-1945", "1939 - 1945"], &[]),
        ("9/11/1989", &["9-11-1989", "9.11.1989", "09.11.1989", "9. 11. 1989", "09111989"], &["11/9/1989"]),
        ("09.11.1989", &["9/11/1989"], &["91.1.1989"]),
        ("1989-11-09", &["1989/11/9", "1989.11.09", "19891109"], &[]),
        ("May 8, 1945", &["may 8,1945", "May 8 1945"], &["May 81, 945"]),
        ("9:05", &["9.05", "09:05", "9h05", "905", "９：０５"], &["9:5", "90:5"]),
        ("24.12.", &["24/12", "24-12", "24.12"], &["2412"]),
        ("24/12", &["24.12."], &[]),
        ("9/11/89", &["09/11/89"], &[]),
        ("9h05", &["9:05", "9.05"], &[]),
        ("14.30", &["14:30", "14,30"], &["1430"]),
        ("2:1", &["2-1", "2 : 1"], &["21", "2/1", "1:2"]),
        ("Gate 7-204", &["gate 7 204", "gate 7204"], &[]),
    ]);
}

#[test]
#[rustfmt::skip]
fn formulas_keep_their_signs_and_words_do_not() {
    assert_rows(&[
        ("a²+b²=c²", &["a^2 + b^2 = c^2", "a2+b2=c2"], &["a²-b²=c²", "a²+b²<c²"]),
        ("a2+b2=c2", &["a²+b²=c²"], &[]),
        ("40 m2", &["40m²"], &[]),
        ("H₂O", &["h2o"], &[]),
        ("3^4", &["3⁴"], &["34", "3*4", "3 4"]),
        ("8x8", &["8×8", "8 * 8", "8 X 8"], &["88"]),
        ("8×8", &["8x8"], &["8+8"]),
        ("x = -2", &["x=−2"], &["x=2"]),
        ("v = d/t", &["v=d÷t"], &["v=d*t", "v=dt"]),
        ("-i", &["−i"], &["i"]),
        ("AC/DC", &["acdc", "AC-DC"], &[]),
        ("up up down", &["up > up > down", "up/up/down"], &[]),
        ("F#", &["f♯"], &["F", "F♭", "F+"]),
        ("K♣", &["k ♣️"], &["K♦", "K"]),
        ("I ♥ NY", &["I ❤️ NY", "i ny"], &[]),
        ("N E S W", &["n > e > s > w", "NESW", "N-E-S-W"], &[]),
        ("salt + pepper", &["salt & pepper", "salt pepper"], &[]),
        ("Müller", &["Muller", "MUELLER"], &["Miller"]),
        ("Łódź", &["Lodz"], &[]),
        ("Zoe", &["Zoë"], &[]),
    ]);
}

#[test]
fn only_the_newest_rule_has_spellings() {
    assert!(!spellings("12-24", RULE).is_empty());
    for rule in [
        AnswerRule::CaseFolding,
        AnswerRule::Signs,
        AnswerRule::Exact,
    ] {
        assert!(spellings("12-24", rule).is_empty());
    }
}

#[test]
fn a_large_definition_gets_fewer_spellings_and_is_not_refused_for_them() {
    for (clue_count, answer_count, has_spellings) in [(1, 1_000, false), (4_096, 1, true)] {
        let clue = |number: usize| v1::Clue {
            id: number.to_string(),
            answers: Vec::from_iter((0..answer_count).map(|it| (10_000_000 + it).to_string())),
            ..v1::Clue::default()
        };
        let mut definition = v1::HuntDefinition {
            clues: (0..clue_count).map(clue).collect(),
            answer_rule: RULE.number(),
            ..v1::HuntDefinition::default()
        };
        assert!(crate::settle::check_definition(definition.clone()).is_ok());
        let added = add_to_definition("h", &mut definition);
        assert_eq!(added > 0, has_spellings);
        assert!(clue_count * answer_count + added <= limits::SPELLED_DEFINITION_ANSWERS_MAX);
    }
}

#[test]
fn prices_and_squares_have_their_usual_spellings() {
    assert_rows(&[
        ("3.50", &["3.5", "3,5"], &["35", "3.05"]),
        ("0.5", &["0.50", ".50"], &["0.05", "50"]),
        ("12.00", &["12"], &["1200"]),
        ("A1 B2", &["a1/b2", "a1-b2", "a1 > b2"], &["b2/a1"]),
    ]);
}
