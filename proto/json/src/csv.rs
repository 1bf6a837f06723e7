//! Untrusted text in a CSV file. A spreadsheet runs a field that begins like a formula, even in
//! quotation marks, so such a field gets an apostrophe in front.

use std::fmt;

/// Displays a text as one field.
#[derive(Debug, Clone, Copy)]
pub struct Text<'a>(pub &'a str);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(text) = *self;
        let guard = if needs_guard(text) { "'" } else { "" };
        // Spreadsheets in many countries also split at semicolons or tabs.
        match text.contains([',', ';', '\t', '"', '\r', '\n']) || text.trim() != text {
            true => write!(f, "\"{guard}{}\"", text.replace('"', "\"\"")),
            false => write!(f, "{guard}{text}"),
        }
    }
}

/// Returns a field without the apostrophe that [`Text`] has added.
pub fn unguard(field: &str) -> &str {
    let text = field.strip_prefix('\'');
    text.filter(|it| needs_guard(it)).unwrap_or(field)
}

/// A text that looks guarded is guarded again, so that [`unguard`] can tell the two apart.
fn needs_guard(text: &str) -> bool {
    let start = text.trim_start_matches(|c: char| c == '\'' || c.is_whitespace() || c.is_control());
    start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(Text("\t=A(\"b\")").to_string(), "\"'\t=A(\"\"b\"\")\"");
        assert_eq!(Text("a;b").to_string(), "\"a;b\"");
    }
}
