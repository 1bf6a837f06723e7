//! Safe display of untrusted text, such as players' names and answers.

use std::fmt::Write as _;

use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};
use unicode_properties::{GeneralCategory, UnicodeEmoji as _, UnicodeGeneralCategory as _};
use unicode_segmentation::UnicodeSegmentation as _;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The flags of England, Scotland and Wales. Fonts draw no other tags, so those could hide text.
const TAG_FLAGS: [&str; 3] = [
    "🏴\u{e0067}\u{e0062}\u{e0065}\u{e006e}\u{e0067}\u{e007f}",
    "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    "🏴\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}",
];

/// Returns the printable form of `text`, within `width` columns. Long names often differ only in
/// their ends, so an ellipsis replaces the middle.
pub fn fitted(text: &str, width: usize) -> String {
    let text = printable(text);
    if text.width() <= width {
        return text;
    }
    let starts = || text.grapheme_indices(true).map(|(start, _)| start);
    let tails = starts().rev().map(|start| &text[start..]);
    let tail = tails
        .take_while(|it| it.width() <= width / 3)
        .last()
        .unwrap_or_default();
    let heads = starts().map(|end| &text[..end]);
    let head = heads
        .take_while(|it| it.width() + tail.width() < width)
        .last();
    format!("{}…{tail}", head.unwrap_or_default())
}

/// Replaces each deceptive character of `text` with `\uXXXX`, unless it is part of an emoji or of a
/// script's spelling. JSON uses the same escapes, so a JSON document keeps its meaning.
pub fn printable(text: &str) -> String {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.to_owned();
    }
    let mut shown = String::with_capacity(text.len());
    for (start, c) in text.char_indices() {
        if !is_invisible(c) || is_spelling(&shown, c, &text[start..]) {
            shown.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            write!(shown, "\\u{unit:04x}").expect("a string grows as needed");
        }
    }
    shown
}

/// Returns `text` without its case, accents, spaces, apostrophes and invisible characters.
pub fn searchable(text: &str) -> String {
    let is_dropped = |c: char| c.is_whitespace() || is_deceptive(c) || "'’‘ʼ".contains(c);
    let kept = text
        .nfkd()
        .filter(|&c| !is_combining_mark(c) && !is_dropped(c));
    // Lower case first, since ẞ is in upper case already. Strokes do not decompose.
    let upper = String::from_iter(kept).to_lowercase().to_uppercase();
    upper.replace('Ł', "L").replace('Ø', "O").replace('Đ', "D")
}

fn is_invisible(c: char) -> bool {
    is_deceptive(c) || matches!(c, '\u{fe00}'..='\u{fe0f}')
}

/// Whether the invisible `c`, which starts `rest`, affects how its neighbours are drawn.
fn is_spelling(shown: &str, c: char, rest: &str) -> bool {
    let before = shown.chars().next_back().unwrap_or(' ');
    let after = rest.chars().nth(1).unwrap_or(' ');
    let is_emoji = |it: char| !it.is_ascii() && it.is_emoji_char();
    let is_unspaced = |it| matches!(it, '\u{e01}'..='\u{109f}' | '\u{1780}'..='\u{17f9}');
    match c {
        // The joiner and the non-joiner. Malayalam also has them at the end of a word.
        '\u{200c}' | '\u{200d}' if is_shaped(before) || is_shaped(after) => true,
        '\u{200d}' => is_emoji(after) && shown.trim_end_matches('\u{fe0f}').ends_with(is_emoji),
        // The zero-width space separates the words of Thai, Lao, Burmese and Khmer.
        '\u{200b}' => is_unspaced(before) && is_unspaced(after),
        // Variation selectors: of keycaps, of symbols, of Mongolian letters, and of ideographs.
        '\u{fe0f}' if after == '\u{20e3}' => before.is_emoji_char(),
        '\u{fe00}'..='\u{fe0f}' => !before.is_ascii() && !is_invisible(before),
        '\u{180b}'..='\u{180f}' if matches!(before, '\u{1820}'..='\u{18aa}') => true,
        '\u{e0100}'..='\u{e01ef}' => before.is_alphabetic() && before.width() == Some(2),
        // The Mongolian vowel separator precedes a final A or E.
        '\u{180e}' => matches!(after, '\u{1820}' | '\u{1821}'),
        '\u{e0020}'..='\u{e007f}' => TAG_FLAGS.iter().any(|flag| {
            let mut splits = flag.char_indices().map(|(at, _)| flag.split_at(at));
            splits.any(|(head, tail)| shown.ends_with(head) && rest.starts_with(tail))
        }),
        _ => false,
    }
}

/// Whether joiners can change the character's form: it is a narrow letter without case, or a mark,
/// from Hebrew on. That includes Arabic and the Indic scripts, but not Latin, Cyrillic or Chinese.
fn is_shaped(c: char) -> bool {
    use GeneralCategory::{NonspacingMark, OtherLetter, SpacingMark};
    let is_caseless = [OtherLetter, NonspacingMark, SpacingMark].contains(&c.general_category());
    is_caseless && c >= '\u{590}' && c.width() < Some(2) && !is_invisible(c)
}

/// Whether the character, taken alone, controls the terminal, is invisible, or reorders the text
/// around it: control characters, line separators, zero-width and bidirectional characters.
pub fn is_deceptive(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{ad}'
                | '\u{34f}'
                | '\u{61c}'
                | '\u{115f}'
                | '\u{1160}'
                | '\u{17b4}'
                | '\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{2800}'
                | '\u{3164}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff0}'..='\u{fffb}'
                | '\u{fffe}'..='\u{ffff}'
                | '\u{13441}'..='\u{13442}'
                | '\u{16fe4}'
                | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d159}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Leaves out the middle of a long message, such as one that quotes much of a file.
pub fn shortened(message: &str) -> String {
    const END_BYTES: usize = 1_000;
    let head = message.floor_char_boundary(END_BYTES);
    let tail = message.ceil_char_boundary(message.len().saturating_sub(END_BYTES));
    match head < tail {
        true => format!("{}…{}", &message[..head], &message[tail..]),
        false => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_name_is_found_as_people_type_it() {
        for (name, typed) in [
            ("Bob’s  Team", "bob's team"),
            ("Łódź Søren", "lodz soren"),
            ("Straße", "STRAẞE"),
        ] {
            assert_eq!(searchable(name), searchable(typed));
        }
    }

    #[test]
    fn a_long_name_keeps_both_ends() {
        assert_eq!(fitted("The Puzzle Society No 17", 12), "The Puz…o 17");
        assert_eq!(fitted("宝宝宝宝宝宝宝1", 9), "宝宝…宝1");
    }

    const EMOJI: [&str; 7] = [
        "🏴\u{200d}☠\u{fe0f}",
        "🏳\u{fe0f}\u{200d}🌈",
        "👩🏽\u{200d}🚀",
        "👨\u{200d}👩\u{200d}👧\u{200d}👦",
        "1\u{fe0f}\u{20e3}",
        "❤\u{fe0f}",
        "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    ];

    #[test]
    fn emoji_sequences_take_two_columns_and_are_never_split() {
        for emoji in EMOJI {
            assert_eq!(fitted(emoji, 2), emoji);
            let cut = format!("{emoji}{emoji}…{emoji}");
            assert_eq!(fitted(&emoji.repeat(5), 8), cut);
        }
    }

    #[test]
    fn invisible_characters_of_a_spelling_stay() {
        for (script, name) in [
            ("Persian", "علی\u{200c}رضا"),
            ("a Persian suffix", "PDF\u{200c}ها"),
            ("Sinhala", "ශ්\u{200d}රී"),
            ("Devanagari", "क्\u{200c}ष क्\u{200d}ष"),
            ("Bengali", "র\u{200d}্যাব"),
            ("Malayalam", "അവന്\u{200d}"),
            ("Khmer", "ក្រុម\u{200b}ខ្មែរ"),
            ("Mongolian", "ᠨ\u{180b}ᠠ ᠬᠠᠷ\u{180e}ᠠ ᠨ\u{180c}\u{180e}ᠡ"),
            ("Japanese", "葛\u{e0100}城 神\u{fe00}"),
        ] {
            assert_eq!(printable(name), name, "{script}");
        }
    }

    #[test]
    fn invisible_characters_outside_a_spelling_are_escaped() {
        for (name, shown) in [
            ("ad\u{200d}m\u{200c}i\u{200b}n", r"ad\u200dm\u200ci\u200bn"),
            ("Ян\u{200c}а 宝\u{200d}宝", r"Ян\u200cа 宝\u200d宝"),
            ("1\u{200d}2 🦆\u{200d}", r"1\u200d2 🦆\u200d"),
            ("🦆\u{200d}\u{200d}🦆", r"🦆\u200d\u200d🦆"),
            ("a\u{fe0f} b\u{e0100}", r"a\ufe0f b\udb40\udd00"),
            ("c\u{180b} d\u{180e}", r"c\u180b d\u180e"),
            ("葛\u{e0100}\u{e0101}", "葛\u{e0100}\\udb40\\udd01"),
            ("❤\u{fe0f}\u{fe01}", "❤\u{fe0f}\\ufe01"),
            ("🏴\u{e0068}\u{e007f}", r"🏴\udb40\udc68\udb40\udc7f"),
            ("ع\u{202e}ل\u{200b}ی", "ع\\u202eل\\u200bی"),
        ] {
            assert_eq!(printable(name), shown);
            assert_eq!(printable(shown), shown);
        }
    }

    #[test]
    fn printable_escapes_only_deceptive_characters() {
        let plain = "Ünïcode 🦆, №1 – “ok” שלום";
        assert_eq!(printable(plain), plain);
        let name = "a\u{1b}[2J\u{9b}\u{202e}\u{2028}\u{200d}\u{2800}\u{feff}\n\u{e0041}";
        let shown = r"a\u001b[2J\u009b\u202e\u2028\u200d\u2800\ufeff\u000a\udb40\udc41";
        assert_eq!(printable(name), shown);
        let document = Value::from(name);
        let printed = printable(&document.to_string());
        assert!(printed.is_ascii(), "{printed}");
        assert_eq!(
            serde_json::from_str::<Value>(&printed).expect("JSON"),
            document
        );
    }
}
