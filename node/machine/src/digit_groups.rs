//! The normal form of [`AnswerRule::DigitGroups`](crate::AnswerRule::DigitGroups).
//!
//! 1. Letters, digits and marks stay, in one case, without accents, and with the digits of every script
//!    in ASCII; `²` becomes `^2`, and `1½` becomes `1 1/2`.
//! 2. A dash or a point stays where it begins a number, and a dash also before one or two letters.
//! 3. A sign stays where it belongs to a number or to one or two letters: see [`Gap::keeps`].
//! 4. All else is dropped, but leaves a point between two digits if it has a point or is a lone comma,
//!    and otherwise a space.
//!
//! For example, `N 48° 51,5; -2` becomes `N48 51.5 -2`. The form does not guess whether the comma of
//! `1,000` is a decimal one. Only a right answer is interpreted, when the leader adds its spellings.
//! Attempts are judged while the log is applied, so no result of this module can ever change.

use unicode_normalization::UnicodeNormalization as _;
use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory as _};

use crate::answer::fold_case;

const SUPERSCRIPTS: &str = "⁰¹²³⁴⁵⁶⁷⁸⁹⁺⁻ⁿ";

/// Returns the normal form. Signs alone are no answer, so a text without a letter or digit becomes empty.
pub(crate) fn normalise(answer: &str) -> String {
    let folded = fold(answer);
    let mut form = String::with_capacity(folded.len());
    let mut rest = folded.as_str();
    let mut before = Side::Edge;
    let is_in_equation = folded.contains('=');
    loop {
        let (text, from_token) = rest.split_at(rest.find(is_alphanumeric).unwrap_or(rest.len()));
        let (token, after) = first_token(from_token);
        let gap = Gap {
            before,
            text,
            after,
            is_in_equation,
        };
        if (before, after) != (Side::Edge, Side::Edge) {
            gap.push_to(&mut form);
        }
        if after == Side::Edge {
            return form;
        }
        form.push_str(token);
        rest = &from_token[token.len()..];
        before = after;
    }
}

/// Returns `answer` after the first step. It still has its spaces and signs, with ASCII for their variants.
#[must_use]
pub fn fold(answer: &str) -> String {
    let mut base = ' ';
    let is_kept = |character: &char| {
        let is_accent = matches!(character, '\u{300}'..='\u{36f}');
        if !is_accent {
            base = *character;
        }
        // The stroke of `≠` is no accent.
        !(is_accent && is_alphanumeric(base))
    };
    let folded = fold_case(&keep_apart(answer), true);
    let plain: String = folded.nfd().filter(is_kept).nfc().map(to_ascii).collect();
    plain.replace("->", "→").replace("=>", "→")
}

/// Marks the characters that NFKC would join to the digit or letter before them.
fn keep_apart(answer: &str) -> String {
    let mut marked = String::with_capacity(answer.len());
    let mut previous = ' ';
    for character in answer.chars() {
        let is_power = SUPERSCRIPTS.contains(character);
        match character {
            _ if is_power && previous != ' ' && !SUPERSCRIPTS.contains(previous) => {
                marked.extend(['^', character]);
            }
            '¼'..='¾' | '⅐'..='⅞' => marked.extend([' ', character]),
            // Spanish and Japanese keyboards have these letters where others have `°` and `-`.
            'º' | 'ー' if is_digit(previous) => marked.push(' '),
            'ー' if previous == ' ' => marked.push('-'),
            _ => marked.push(character),
        }
        previous = character;
    }
    marked
}

/// Returns the usual character for a variant that NFKC leaves as it is.
fn to_ascii(character: char) -> char {
    match character {
        _ if character.is_ascii() => character.to_ascii_uppercase(),
        '−' | '➖' => '-',
        '⁄' | '∕' | '÷' | '➗' => '/',
        '·' | '。' | '٫' => '.',
        '、' | '،' => ',',
        // Unicode counts these apostrophes as letters.
        'ʼ' | 'ʻ' => '\'',
        '×' | '✕' | '✖' | '∗' => '*',
        '➕' => '+',
        '♯' => '#',
        '♤' => '♠',
        '♡' => '♥',
        '♢' => '♦',
        '♧' => '♣',
        _ if character.general_category() == GeneralCategory::DashPunctuation => '-',
        _ if is_digit(character) => {
            // Unicode has each script's digits in a row, from 0 to 9.
            let lower = ('\0'..character).rev().take_while(|it| is_digit(*it));
            char::from(b"0123456789"[lower.count() % 10])
        }
        _ => character,
    }
}

fn is_digit(character: char) -> bool {
    character.general_category() == GeneralCategory::DecimalNumber
}

fn is_alphanumeric(character: char) -> bool {
    use GeneralCategoryGroup::{Letter, Number};
    matches!(character.general_category_group(), Letter | Number)
}

/// What stands on one side of a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The start or the end of the answer.
    Edge,
    Number,
    /// One or two letters, such as a variable, a note or a grade.
    Letters,
    /// Three or more letters.
    Word,
}

impl Side {
    fn is_operand(self) -> bool {
        matches!(self, Self::Number | Self::Letters)
    }
}

/// Returns the digits, or the letters with their marks, with which `text` begins.
fn first_token(text: &str) -> (&str, Side) {
    let digits_bytes = text.len() - text.trim_start_matches(is_digit).len();
    if digits_bytes > 0 {
        return (&text[..digits_bytes], Side::Number);
    }
    let is_mark = |it: char| it.general_category_group() == GeneralCategoryGroup::Mark;
    let rest = text.trim_start_matches(|it| is_mark(it) || is_alphanumeric(it) && !is_digit(it));
    let token = &text[..text.len() - rest.len()];
    let side = match token.chars().count() {
        0 => Side::Edge,
        1 | 2 => Side::Letters,
        _ => Side::Word,
    };
    (token, side)
}

/// What stands between two tokens, before the first, or after the last.
#[derive(Clone, Copy)]
struct Gap<'a> {
    before: Side,
    text: &'a str,
    after: Side,
    is_in_equation: bool,
}

impl Gap<'_> {
    fn push_to(self, form: &mut String) {
        let (text, has_point) = self.strip_beginning('.', self.text);
        // The minus of `-$5` and `-√2` stands before another sign.
        let is_prefix = |sign| is_currency(sign) || sign == '√';
        let (text, prefix) = text.split_at(text.trim_end_matches(is_prefix).len());
        let (text, has_minus) = self.strip_beginning('-', text);
        let length = form.len();
        form.extend(text.chars().filter(|sign| self.keeps(*sign)));

        let has_no_sign = form.len() == length;
        let is_between_digits = (self.before, self.after) == (Side::Number, Side::Number);
        if has_no_sign && is_between_digits {
            let is_point = !has_minus && !has_point && (text == "," || text.contains('.'));
            form.push(if is_point { '.' } else { ' ' });
        }
        if has_minus {
            form.push('-');
        }
        form.extend(prefix.chars().filter(|sign| self.keeps(*sign)));
        if has_point {
            form.push_str("0.");
        }
    }

    /// Takes `sign` from the end of `text` if it begins what follows the gap. It does not in `1-5`,
    /// `No.5`, `1 - 5` or `...5`.
    fn strip_beginning(self, sign: char, text: &str) -> (&str, bool) {
        // At the start of an answer, a minus may stand apart.
        let may_stand_apart =
            sign == '-' && (self.before, self.after) == (Side::Edge, Side::Number);
        let negates_letters =
            sign == '-' && self.after == Side::Letters && self.before != Side::Word;
        let end = if may_stand_apart {
            text.trim_end()
        } else {
            text
        };
        match end.strip_suffix(sign) {
            Some(rest)
                if (self.after == Side::Number || negates_letters)
                    && (self.before == Side::Edge || !rest.is_empty())
                    && !rest.ends_with(sign) =>
            {
                (rest, true)
            }
            _ => (text, false),
        }
    }

    /// Returns whether `sign` counts here. Beside a word, signs are only decoration, as in `red > green`.
    fn keeps(self, sign: char) -> bool {
        let Self { before, after, .. } = self;
        let is_between_operands = before.is_operand() && after.is_operand();
        match sign {
            '+' => before.is_operand(),
            '#' | '♭' => before == Side::Letters,
            '-' => (before, after) == (Side::Letters, Side::Edge) && self.text.starts_with('-'),
            '*' => (before, after) == (Side::Number, Side::Number),
            // `v=d/t` is a formula, and `AC/DC` is not.
            '/' if (before, after) == (Side::Letters, Side::Letters) => self.is_in_equation,
            '/' | '=' | '^' => is_between_operands,
            // These are the chess pieces and the suits.
            '♔'..='♦' => before != Side::Word && after != Side::Word,
            '|' | '~' | '←'..='⇿' | '⟰'..='⟿' => false,
            _ => {
                let is_math = sign.general_category() == GeneralCategory::MathSymbol;
                is_math && before != Side::Word && after.is_operand()
            }
        }
    }
}

fn is_currency(character: char) -> bool {
    character.general_category() == GeneralCategory::CurrencySymbol
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::AnswerRule::{CaseFolding, DigitGroups};

    /// Each row has a normal form, and answers that have it.
    #[rustfmt::skip]
    const FORMS: &[(&str, &[&str])] = &[
        ("5", &["5", "5.", "+5", "= 5", "#5", "5#", "$5", "5 €", "5°", "...5", "５", "5️⃣", "*5*", "5 👍", "5 =)", "5 :-)", "5 -", "-> 5", "٥", "۵", "५"]),
        ("-5", &["-5", "−5", "–5", "－５", "- 5", "-5.", "(-5)", "-$5", "➖5", "ー5"]),
        ("12", &["12"]),
        ("1 2", &["1 2", "1-2", "1 – 2", "1:2", "1, 2", "(1; 2)", "1→2", "1ー2", "1º2", "1'2"]),
        ("1.2", &["1.2", "1,2", "1. 2", "１．２", "1。2", "1·2", "١٫٢"]),
        ("1 -2", &["1 -2", "1, -2", "1,−2"]),
        ("1/2", &["1/2", "1 / 2", "½", "1÷2"]),
        ("1 1/2", &["1 1/2", "1½", "1 ½", "1-1/2"]),
        ("1+2", &["1+2", "1 + 2"]),
        ("1*2", &["1*2", "1×2", "1 ✖️ 2"]),
        ("1^2", &["1^2", "1²"]),
        ("10^-12", &["10^-12", "10⁻¹²"]),
        ("0.5", &["0.5", ".5", "0,5"]),
        ("-0.5", &["-0.5", "-.5", "−0,5"]),
        ("<5", &["<5", "< 5"]),
        ("√2", &["√2", "√(2)"]),
        ("N48 51.500", &["N 48° 51.500'", "n48 51,500", "N48º51.500", "N48˚51.500´"]),
        ("NO5", &["No. 5", "No.5", "№ 5"]),
        ("X=-5", &["x=-5", "x = −5"]),
        ("X/2", &["x/2"]),
        ("2X", &["2x", "2*x"]),
        ("E=MC^2", &["E=mc²", "e = mc^2"]),
        ("A≠B", &["a ≠ b"]),
        ("CATCH22", &["catch-22", "Catch 22", "catch - 22", "catch #22"]),
        ("R2D2", &["R2-D2", "r2d2"]),
        ("C", &["C", "c.", "- c", "c :-)", "#c", "c~"]),
        ("C#", &["C#", "c #", "C♯", "Ｃ＃!"]),
        ("C#MINOR", &["C# minor"]),
        ("C++", &["C++", "c + +", "C➕➕"]),
        ("AB-", &["AB-", "ab−!"]),
        ("A♠", &["A♠", "a ♠️", "A♤"]),
        ("-I", &["-i", "−i"]),
        ("-√2", &["-√2"]),
        ("Y=-X", &["y=-x", "y = -x"]),
        ("V=D/T", &["v=d/t"]),
        ("ACDC", &["AC/DC", "ac dc"]),
        ("HAWAII", &["Hawai'i", "Hawaiʻi", "Hawaiʼi", "Hawai’i"]),
        ("GOTO", &["go-to", "go - to", "go: to"]),
        ("SEVEN", &["Seven!", "-seven-", "Seven! :-)", "seven ❤️", "seven ♥", "«seven»", "-> seven =)", "<seven>"]),
        ("CTRLALTDEL", &["Ctrl+Alt+Del", "ctrl > alt > del", "ctrl & alt / del"]),
        ("STRASSE", &["STRAẞE", "straße"]),
        ("CAFE", &["CAFÉ", "cafe\u{301}", "cafe"]),
        ("", &["", "?!", "+", "-", "♠", "🎉", "\u{301}"]),
    ];

    #[test]
    fn signs_and_gaps_between_digits_count_and_decoration_does_not() {
        assert_eq!(BTreeMap::from_iter(FORMS.to_vec()).len(), FORMS.len());
        for (form, answers) in FORMS {
            for answer in *answers {
                assert_eq!(DigitGroups.normalise(answer), *form, "{answer:?}");
                let logged = crate::normalise(answer);
                assert_eq!(DigitGroups.of_attempt(answer, &logged), *form, "{answer:?}");
            }
        }
    }

    #[test]
    fn words_without_accents_have_the_same_form_as_by_case_folding() {
        for answer in ["İzmir", "ไม้", "क्या", "東京 タワー", "がっこう", "한 글"]
        {
            assert_eq!(DigitGroups.normalise(answer), CaseFolding.normalise(answer));
        }
        proptest::proptest!(|(answer in "[a-zA-Zß !?'\"&]*")| {
            proptest::prop_assert_eq!(DigitGroups.normalise(&answer), CaseFolding.normalise(&answer));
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
            .map(|it| format!("{it}1{it}234{it}a{it}bcd {it}5{it}"));
        let forms = String::from_iter(answers.map(|it| DigitGroups.normalise(&it)));
        let hash = xxhash_rust::xxh3::xxh3_64(forms.as_bytes());
        assert_eq!(hash, 0x8f0c_fc9d_3298_7ba3, "{hash:#x}");
    }
}
