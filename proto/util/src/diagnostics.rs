//! The parts of error messages that all readers of TOML and JSON files share.

/// Returns the known name that was probably meant by `unknown`. Of a path such as `raft.heartbeat`
/// or `[raft]`, only the last name is compared.
pub fn most_similar<'k>(unknown: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    fn last(path: &str) -> &str {
        let name = path.rsplit_once('.').map_or(path, |(_, name)| name);
        name.trim_matches(['[', ']'])
    }
    known
        .map(|path| (strsim::jaro_winkler(last(unknown), last(path)), path))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, path)| path)
}

/// Returns the offset of an error in its text; 0 if it concerns the whole text.
pub fn offset_of(error: &toml::de::Error) -> usize {
    error.span().map_or(0, |span| span.start)
}

/// Returns the message of an error in `text`. For a wrong value it names the key, and no type of Rust.
pub fn describe_toml_error(text: &str, error: &toml::de::Error) -> String {
    let Some((found, expected)) = wrong_value(error.message(), "a table") else {
        return error.message().to_owned();
    };
    let before = &text[..text.floor_char_boundary(offset_of(error))];
    let assigned = before.trim_end().strip_suffix('=').map(str::trim_end);
    let key = assigned.and_then(|it| it.rsplit(|c: char| c != '_' && !c.is_alphanumeric()).next());
    let key = key.map_or(String::new(), |key| format!("`{key}`: "));
    format!("{key}invalid {found}, expected {expected}")
}

/// Describes an error at `offset`, and names a character there that a word processor has put in.
pub fn explain_syntax(text: &str, offset: usize, message: &str) -> String {
    let offset = text.floor_char_boundary(offset);
    let line = text[..offset].rfind('\n').map_or(0, |end| end + 1);
    let mut line = text[line..].chars().take_while(|c| *c != '\n');
    let cause = line.find_map(|c| match c {
        '‘' | '’' | '“' | '”' | '„' => Some((c, "a typographic quotation mark")),
        _ if c.is_whitespace() && !c.is_ascii() => Some((c, "which only looks like a space")),
        _ => None,
    });
    let cause = cause.map(|(c, what)| format!("; the line has U+{:04X}, {what}", u32::from(c)));
    format!("{message}{}", cause.unwrap_or_default())
}

/// Splits serde's message about a wrong value into what was found and, in plain words, what is
/// expected. `map` is the format's term for a value with named fields.
pub fn wrong_value<'m>(message: &'m str, map: &'m str) -> Option<(&'m str, &'m str)> {
    let (found, expected) = message
        .strip_prefix("invalid ")?
        .rsplit_once(", expected ")?;
    let expected = match expected {
        "u32" => "a whole number from 0 to 4294967295",
        "u64" => "a whole number from 0 up",
        "i64" => "a whole number",
        "a nonzero u64" => "a number above 0",
        "a string" | "string or map" => "text in quotation marks",
        "a boolean" => "true or false",
        "a sequence" => "a list in square brackets",
        "a map" | "fewer elements in array" => map,
        _ if expected.starts_with("struct ") => map,
        _ => expected,
    };
    Some((found, expected))
}
