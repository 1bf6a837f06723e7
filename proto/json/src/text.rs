//! Safe display of untrusted text, such as players' names and answers.

use std::fmt::Write as _;

use unicode_width::UnicodeWidthStr as _;

/// Returns the printable form of `text`, within `width` columns. Long names often differ only in
/// their ends, so an ellipsis replaces the middle.
pub fn fitted(text: &str, width: usize) -> String {
    let text = printable(text);
    if text.width() <= width {
        return text;
    }
    let starts = || text.char_indices().map(|(start, _)| start);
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

/// Replaces each deceptive character of `text` with `\uXXXX`, because names and answers are
/// untrusted input. JSON uses the same escapes, so a JSON document keeps its meaning.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if !is_deceptive(c) {
            shown.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            write!(shown, "\\u{unit:04x}").expect("a string grows as needed");
        }
    }
    shown
}

/// Whether the character controls the terminal, is invisible, or reorders the text around
/// it: control characters, line separators, zero-width and bidirectional characters.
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

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_long_name_keeps_both_ends() {
        assert_eq!(fitted("The Puzzle Society No 17", 12), "The Puz…o 17");
        assert_eq!(fitted("宝宝宝宝宝宝宝1", 9), "宝宝…宝1");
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
