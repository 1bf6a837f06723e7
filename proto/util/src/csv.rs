//! Untrusted text in a CSV file. A spreadsheet runs a field that begins like a formula, even in
//! quotation marks, so such a field gets an apostrophe in front.

use std::fmt;

/// Spreadsheets in many countries split at semicolons or tabs. They then miss the quotation marks
/// around a field, and start a cell after each of these.
const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// Displays a text as one field.
#[derive(Debug, Clone, Copy)]
pub struct Text<'a>(pub &'a str);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(text) = *self;
        let guard = |part| [if needs_guard(part) { "'" } else { "" }, part];
        let guarded: String = text.split_inclusive(BREAKS).flat_map(guard).collect();
        match text.contains(BREAKS) || text.contains([',', '"']) || text.trim() != text {
            true => write!(f, "\"{}\"", guarded.replace('"', "\"\"")),
            false => f.write_str(&guarded),
        }
    }
}

/// Displays a JSON object or array as one field, which still parses to the same value.
#[derive(Debug, Clone, Copy)]
pub struct Json<'a>(pub &'a str);

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A semicolon can only be in a string, and the other breaks are escaped already.
        Text(&self.0.replace(';', "\\u003b")).fmt(f)
    }
}

/// Returns a field without the apostrophes that [`Text`] has added.
pub fn unguard(field: &str) -> String {
    let parts = field.split_inclusive(BREAKS);
    let parts = parts.map(|part| {
        part.strip_prefix('\'')
            .filter(|it| needs_guard(it))
            .unwrap_or(part)
    });
    parts.collect()
}

/// A text that looks guarded is guarded again, so that [`unguard`] can tell the two apart.
fn needs_guard(text: &str) -> bool {
    let start = text
        .trim_start_matches(|c: char| c == '\'' || c == '"' || c.is_whitespace() || c.is_control());
    start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_value_and_starts_no_cell() {
        let field = Json(r#"{"at":"54.5;-3.1"}"#).to_string();
        assert_eq!(field, r#""{""at"":""54.5\u003b-3.1""}""#);
    }

    #[test]
    fn formulas_are_guarded_reversibly() {
        for (text, field) in [
            ("Ada", "Ada"),
            ("'Tis 1+1", "'Tis 1+1"),
            ("=1+1", "'=1+1"),
            ("'=1+1", "''=1+1"),
            ("-2", "'-2"),
            ("＠ada", "'＠ada"),
        ] {
            assert_eq!(Text(text).to_string(), field);
            assert_eq!(unguard(field), text);
        }
        assert_eq!(Text("a;\"=1\n-b").to_string(), "\"a;'\"\"=1\n'-b\"");
        assert_eq!(unguard("a;'\"=1\n'-b"), "a;\"=1\n-b");
    }
}
