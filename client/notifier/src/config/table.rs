//! Reading TOML key by key, so that every error is found, each with its place.

use std::cell::RefCell;
use std::ops::RangeInclusive;

use huntlog_json::input::LineColumn;
use huntlog_json::syntax_error;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

type Value<'a> = Spanned<DeValue<'a>>;

/// One table. A key that is invalid reads as missing, and leaves an error. Dropping the table
/// leaves one for each key that nobody has asked for.
pub(super) struct Table<'a> {
    entries: Option<&'a DeTable<'a>>,
    start: usize,
    known: Vec<&'static str>,
    /// The messages, each with its offset in the text.
    errors: &'a RefCell<Vec<(usize, String)>>,
}

/// Calls `read` with the top table of `text`. Returns its result, or all errors in their order.
pub(super) fn parse<T>(text: &str, read: impl FnOnce(Table<'_>) -> T) -> Result<T, Vec<String>> {
    let (top, syntax_errors) = DeTable::parse_recoverable(text);
    if !syntax_errors.is_empty() {
        let start = |error: &toml::de::Error| error.span().map_or(0, |it| it.start);
        let mut errors = Vec::from_iter(syntax_errors.iter().map(|it| (start(it), it.message())));
        errors.sort_by_key(|(offset, _)| *offset);
        // Further errors in a line follow from the first.
        errors.dedup_by_key(|it| LineColumn::of(text, text.floor_char_boundary(it.0)).line);
        let describe = |(offset, message)| syntax_error(text, offset, message).to_string();
        return Err(errors.into_iter().map(describe).collect());
    }
    let errors = RefCell::default();
    let result = read(Table {
        entries: Some(top.get_ref()),
        start: 0,
        known: Vec::new(),
        errors: &errors,
    });
    let mut errors = errors.into_inner();
    errors.sort();
    let describe = |(offset, message)| format!("{}: {message}", LineColumn::of(text, offset));
    match errors.is_empty() {
        true => Ok(result),
        false => Err(errors.into_iter().map(describe).collect()),
    }
}

impl<'a> Table<'a> {
    fn find(&self, key: &str) -> Option<&'a Value<'a>> {
        let mut entries = self.entries?.iter();
        entries.find_map(|(name, value)| (name.get_ref() == key).then_some(value))
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// Reports an error at the value of `key`, or at the table if it lacks the key.
    pub(super) fn error(&self, key: &str, message: &str) {
        let offset = self.find(key).map_or(self.start, |it| it.span().start);
        (self.errors.borrow_mut()).push((offset, format!("{key}: {message}")));
    }

    pub(super) fn require(&self, key: &str) {
        if !self.has(key) {
            self.error(key, "this key is missing");
        }
    }

    fn convert<T>(&self, key: &str, value: &Value<'_>, result: Result<T, String>) -> Option<T> {
        let report =
            |why| (self.errors.borrow_mut()).push((value.span().start, format!("{key}: {why}")));
        result.map_err(report).ok()
    }

    fn value<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a DeValue<'a>) -> Result<T, String>,
    ) -> Option<T> {
        self.known.push(key);
        let value = self.find(key)?;
        self.convert(key, value, read(value.get_ref()))
    }

    pub(super) fn text<T>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.value(key, |value| as_text(value).and_then(parse))
    }

    pub(super) fn flag(&mut self, key: &'static str) -> bool {
        let needed = || "true or false is needed, without quotation marks".to_owned();
        self.value(key, |value| value.as_bool().ok_or_else(needed)) == Some(true)
    }

    pub(super) fn number(&mut self, key: &'static str, range: RangeInclusive<u32>) -> Option<u32> {
        self.value(key, |value| {
            let digits = value.as_integer();
            let number = digits.and_then(|it| u32::from_str_radix(it.as_str(), it.radix()).ok());
            let (min, max) = (range.start(), range.end());
            (number.filter(|it| range.contains(it))).ok_or_else(|| {
                format!("a whole number from {min} to {max} is needed, without quotation marks")
            })
        })
    }

    /// Reads a list of texts. An empty one is refused, since it could mean all or none.
    pub(super) fn list<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Vec<T> {
        let items = self.value(key, |value| match value.as_array() {
            Some(items) if items.is_empty() => Err("the list is empty".to_owned()),
            items => items.ok_or_else(|| "a list in square brackets is needed".to_owned()),
        });
        let read =
            |item: &Value<'_>| self.convert(key, item, as_text(item.get_ref()).and_then(&parse));
        items.map_or(Vec::new(), |it| it.iter().filter_map(read).collect())
    }

    /// Returns the table `[key]`, which has no entries if it is missing.
    pub(super) fn table(&mut self, key: &'static str) -> Self {
        let needed = || format!("a table that begins with [{key}] is needed");
        let entries = self.value(key, |value| value.as_table().ok_or_else(needed));
        self.inner(entries, self.find(key).map_or(0, |it| it.span().start))
    }

    /// Returns the tables `[[key]]`.
    pub(super) fn tables(&mut self, key: &'static str) -> Vec<Self> {
        let items = self.value(key, |value| {
            let items = value.as_array();
            (items.filter(|items| items.iter().all(|it| it.get_ref().is_table())))
                .ok_or_else(|| format!("tables that begin with [[{key}]] are needed"))
        });
        let inner = |item: &'a Value<'a>| self.inner(item.get_ref().as_table(), item.span().start);
        items.map_or(Vec::new(), |it| it.iter().map(inner).collect())
    }

    fn inner(&self, entries: Option<&'a DeTable<'a>>, start: usize) -> Self {
        Self {
            entries,
            start,
            known: Vec::new(),
            errors: self.errors,
        }
    }
}

impl Drop for Table<'_> {
    fn drop(&mut self) {
        for key in self.entries.into_iter().flat_map(DeTable::keys) {
            let name: &str = key.get_ref();
            if self.known.contains(&name) {
                continue;
            }
            let distance = |known: &&&str| strsim::damerau_levenshtein(known, name);
            let hint = match self.known.iter().min_by_key(distance) {
                Some(near) if distance(&near) <= 2 => format!("did you mean `{near}`?"),
                _ => format!("the keys here are {}", self.known.join(", ")),
            };
            let message = format!("unknown key {name:?}; {hint}");
            self.errors.borrow_mut().push((key.span().start, message));
        }
    }
}

fn as_text<'v>(value: &'v DeValue<'_>) -> Result<&'v str, String> {
    (value.as_str()).ok_or_else(|| "text in quotation marks is needed".to_owned())
}
