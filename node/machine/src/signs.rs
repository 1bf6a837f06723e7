//! The signs of an answer that count under [`AnswerRule::Signs`](crate::AnswerRule::Signs).
//!
//! A *gap* is what stands between two letters or digits, before the first, or after the last. Most
//! of a gap is decoration, which people type or leave out at will. The rest tells answers apart.
//! Attempts are judged while the log is applied, so no result of this module can ever change.

use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory as _};

const COMMAS: [char; 2] = [',', '、'];

/// Returns a case-folded text with only its letters, digits and marks, and the signs that count.
/// Signs alone are no answer, so a text without a letter or digit becomes empty.
pub(crate) fn keep_signs(folded: &str) -> String {
    let (mut form, mut gap, mut before) = (String::new(), String::new(), Side::Edge);
    for (position, character) in folded.char_indices() {
        let after = match character.general_category_group() {
            _ if is_digit(character) => Side::Digit,
            GeneralCategoryGroup::Letter | GeneralCategoryGroup::Number => Side::Letter,
            GeneralCategoryGroup::Mark if gap.is_empty() && before != Side::Edge => before,
            _ => {
                gap.push(plain(character));
                continue;
            }
        };
        if gap.trim() != "," || is_decimal_comma(folded.split_at(position)) {
            push_gap(&mut form, before, &gap, after);
        }
        form.push(character);
        gap.clear();
        before = after;
    }
    if before != Side::Edge {
        push_gap(&mut form, before, &gap, Side::Edge);
    }
    form
}

/// What stands on one side of a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The start or the end of the answer.
    Edge,
    Letter,
    Digit,
}

fn is_digit(character: char) -> bool {
    character.general_category() == GeneralCategory::DecimalNumber
}

/// Returns the ASCII sign for a variant that NFKC leaves as it is.
fn plain(character: char) -> char {
    match character {
        '−' | '➖' => '-',
        '⁄' | '∕' | '÷' => '/',
        '·' | '。' | '٫' => '.',
        '、' => ',',
        '×' => '*',
        '➕' => '+',
        '♯' => '#',
        _ if character.general_category() == GeneralCategory::DashPunctuation => '-',
        _ => character,
    }
}

/// Whether `head` ends in the comma of `3,14` or `0,125`. Those of `1,000`, `1,2,3` and `July 4, 1776`
/// only group digits, as spaces do.
fn is_decimal_comma((head, tail): (&str, &str)) -> bool {
    let Some(head) = head.strip_suffix(COMMAS) else {
        return false;
    };
    let (before, after) = (
        head.trim_end_matches(is_digit),
        tail.trim_start_matches(is_digit),
    );
    let (whole, fraction) = (&head[before.len()..], &tail[..tail.len() - after.len()]);
    let has_more = before
        .strip_suffix(COMMAS)
        .is_some_and(|it| it.ends_with(is_digit))
        || after
            .strip_prefix(COMMAS)
            .is_some_and(|it| it.starts_with(is_digit));
    !has_more && (fraction.chars().count() != 3 || whole == "0")
}

/// Puts a `^` before each exponent of a number, since NFKC would turn `2⁵` into `25`.
pub(crate) fn mark_exponents(answer: &str) -> String {
    let mut marked = String::with_capacity(answer.len());
    for character in answer.chars() {
        if "⁰¹²³⁴⁵⁶⁷⁸⁹⁻".contains(character) && marked.ends_with(is_digit) {
            marked.push('^');
        }
        marked.push(character);
    }
    marked
}

/// Appends the signs of `gap` that count.
fn push_gap(form: &mut String, before: Side, gap: &str, after: Side) {
    use Side::{Digit, Edge, Letter};
    // The point of `.5` belongs to the number. That of `No.5`, `1.5` or `...5` does not.
    let stands_apart = |rest: &&str| match before {
        _ if after != Digit || rest.ends_with('.') => false,
        Edge => true,
        Letter => !rest.is_empty(),
        Digit => !rest.trim().is_empty(),
    };
    let awaits_exponent = (form.strip_suffix('E')).is_some_and(|it| it.ends_with(is_digit));
    let before_point = gap.strip_suffix('.').filter(stands_apart);
    let gap = before_point.unwrap_or(gap);
    for (position, sign) in gap.char_indices() {
        let (is_first, is_last) = (position == 0, position + sign.len_utf8() == gap.len());
        let counts = match (before, sign, after) {
            (Digit, '.' | ',' | ':' | '/' | '*', Digit) => true,
            (Letter | Digit, '^', Letter | Digit) => true,
            (Edge | Digit, '-', Digit) => true,
            // `x -5` and `1e-5` have a minus. `catch-22` and `catch - 22` have a hyphen.
            (Letter, '-', Digit) => is_last && (!is_first || awaits_exponent),
            (Edge, '-', _) => is_last,
            (_, '-', Edge) | (Letter, '#', Letter | Digit) => is_first,
            (_, '#', Edge) | (_, '♭', _) => true,
            // These decorate a word, as in `-> seven =)`.
            (Edge, '<' | '>' | '=' | '|' | '←'..='⇿', Letter)
            | (Letter, '<' | '>' | '=' | '|' | '←'..='⇿', Edge) => false,
            (Edge, '+', Digit) | (_, '~', _) => false,
            _ => sign.general_category() == GeneralCategory::MathSymbol,
        };
        form.extend(counts.then_some(if sign == ',' { '.' } else { sign }));
    }
    form.extend(before_point.map(|_| "0."));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::AnswerRule::{CaseFolding, Signs};

    /// Each row has a normal form, and answers that have it.
    #[rustfmt::skip]
    const FORMS: &[(&str, &[&str])] = &[
        ("5", &["5", "5.", "5!", "+5", "#5", "# 5", "$5", "5 €", "5%", "5°", "...5", "５", "5️⃣", "*5*"]),
        ("-5", &["-5", "−5", "–5", "—5", "－５", "- 5", "-5.", "(-5)", "-$5", "“-5”", "➖5"]),
        ("12", &["12", "1 2"]),
        ("1/2", &["1/2", "1 / 2", "½", "1÷2"]),
        ("1.2", &["1.2", "1,2"]),
        ("1:2", &["1:2"]),
        ("1-2", &["1-2", "1 – 2"]),
        ("1+2", &["1+2", "1 + 2"]),
        ("1*2", &["1*2", "1×2"]),
        ("1^2", &["1^2", "1²"]),
        ("10^-12", &["10^-12", "10⁻¹²"]),
        ("M2", &["m²", "m2"]),
        ("123", &["1,2,3", "1, 2, 3", "1 2 3"]),
        ("JULY41776", &["July 4, 1776", "july 4 1776"]),
        ("100000", &["1,00,000"]),
        ("<5", &["<5", "< 5"]),
        ("X^2", &["x^2", "x ^ 2"]),
        ("2^N", &["2^n"]),
        ("1E-5", &["1e-5", "1E−5"]),
        ("1E5", &["1e5"]),
        ("3.14", &["3.14", "3,14", "3. 14", "3 .14", "３．１４", "3。14", "3·14", "3.14!"]),
        ("31.4", &["31.4"]),
        ("314", &["314"]),
        ("0.5", &["0.5", ".5", "0,5"]),
        ("-0.5", &["-0.5", "-.5", "−0,5"]),
        ("0.125", &["0.125", "0,125"]),
        ("1000", &["1000", "1,000", "1 000", "1'000", "1’000"]),
        ("1.000", &["1.000"]),
        ("1000000.5", &["1,000,000.5", "1 000 000,5"]),
        ("3.1415", &["3,1415"]),
        ("10:30", &["10:30", "10：30"]),
        ("N4851.500", &["N 48° 51.500'", "n48 51.500"]),
        ("NO5", &["No. 5", "No.5", "no #5"]),
        ("X-5", &["x -5"]),
        ("X=-5", &["x=-5", "x = −5"]),
        ("CATCH22", &["catch-22", "Catch 22", "catch - 22", "catch—22"]),
        ("R2D2", &["R2-D2", "r2d2"]),
        ("5FOLD", &["5-fold"]),
        ("C", &["C", "c.", "- c", "c :-)", "#c", "c~"]),
        ("C#", &["C#", "c #", "C♯", "Ｃ＃!"]),
        ("C#MINOR", &["C# minor"]),
        ("C♭", &["C♭"]),
        ("C++", &["C++", "c + +", "C➕➕"]),
        ("C+", &["C+"]),
        ("C-", &["C-", "c−!"]),
        ("-C", &["-c"]),
        ("A<B", &["a<b", "a < b"]),
        ("A≠B", &["a ≠ b"]),
        ("SEVEN", &["Seven!", " seven… ", "Seven 🎉", "seven ❤️", "¡Seven!", "«seven»", "-> seven =)", "<seven>", "seven ↔️"]),
        ("HONEYBEES", &["Honey-Bees", "honey bees", "honey – bees", "honey_bees", "honey/bees"]),
        ("ITSROCKROLL", &["it's rock & roll", "It’s “rock&roll”", "it´s rock, roll"]),
        ("STRASSE", &["STRAẞE", "straße"]),
        ("CAFé", &["CAFÉ", "cafe\u{301}"]),
        ("", &["", "?!", "+", "-", "🎉", "\u{301}"]),
    ];

    #[test]
    fn signs_count_and_decoration_does_not() {
        assert_eq!(BTreeMap::from_iter(FORMS.to_vec()).len(), FORMS.len());
        for (form, answers) in FORMS {
            for answer in *answers {
                assert_eq!(Signs.normalise(answer), *form, "{answer:?}");
                let logged = crate::normalise(answer);
                assert_eq!(Signs.of_attempt(answer, &logged), *form, "{answer:?}");
            }
        }
    }

    #[test]
    fn words_have_the_same_form_as_by_case_folding() {
        for answer in [
            "İzmir",
            "ไม้",
            "क्या",
            "Σίσυφος",
            "東京 タワー",
            "q\u{303}",
            "한 글",
        ] {
            assert_eq!(Signs.normalise(answer), CaseFolding.normalise(answer));
        }
        proptest::proptest!(|(answer in "[a-zA-Z0-9äß !?'\"&]*")| {
            proptest::prop_assert_eq!(Signs.normalise(&answer), CaseFolding.normalise(&answer));
        });
    }

    /// If this test fails, the rule or the Unicode tables have changed. That needs a new rule.
    #[test]
    fn the_rule_is_the_same_in_every_release() {
        let signs = (0..0x3100)
            .chain(0xfe00..0x1_0000)
            .chain(0x1_d400..0x1_fb00);
        let answers = signs
            .filter_map(char::from_u32)
            .map(|it| format!("{it}1{it}234{it}a{it}b {it}5{it}"));
        let forms = String::from_iter(answers.map(|it| Signs.normalise(&it)));
        let hash = xxhash_rust::xxh3::xxh3_64(forms.as_bytes());
        assert_eq!(hash, 0xdc81_7af8_876d_6852, "{hash:#x}");
    }
}
