//! Reading TOML key by key, so that every error is found, each with its place.

use std::cell::RefCell;
use std::ops::{Range, RangeInclusive};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::diagnostics::{explain_syntax, most_similar};
use crate::input::{LineColumn, first_faults};
use crate::text::shortened;

type Value<'a> = Spanned<DeValue<'a>>;

/// An error in a file.
#[derive(Debug)]
pub struct Fault {
    /// The bytes of the invalid value or the unknown key; empty for a missing key.
    pub span: Range<usize>,
    /// The name of the key's table; empty at the top.
    pub table: &'static str,
    /// The key; empty for a syntax error.
    pub key: String,
    /// The fault, in words.
    pub problem: Problem,
}

/// The kind of a [`Fault`].
#[derive(Debug)]
pub enum Problem {
    /// The text is not TOML, for this reason.
    Syntax(String),
    /// The key is none of these.
    UnknownKey(Vec<&'static str>),
    /// The key is missing or its value is invalid, as this message says.
    Value(String),
}

/// One table. A key that is invalid reads as missing, and leaves an error. Dropping the table
/// leaves one for each key that nobody has asked for.
pub struct Table<'a> {
    name: &'static str,
    entries: Option<&'a DeTable<'a>>,
    start: usize,
    known: Vec<&'static str>,
    faults: &'a RefCell<Vec<Fault>>,
}

/// Calls `read` with the top table of `text`. Returns its result, or all faults in the order in
/// which they were found.
pub fn parse<T>(text: &str, read: impl FnOnce(Table<'_>) -> T) -> Result<T, Vec<Fault>> {
    let (top, syntax_errors) = DeTable::parse_recoverable(text);
    if !syntax_errors.is_empty() {
        let fault = |error: &toml::de::Error| Fault {
            span: error.span().unwrap_or_default(),
            table: "",
            key: String::new(),
            problem: Problem::Syntax(error.message().to_owned()),
        };
        return Err(syntax_errors.iter().map(fault).collect());
    }
    let faults = RefCell::default();
    let result = read(Table {
        name: "",
        entries: Some(top.get_ref()),
        start: 0,
        known: Vec::new(),
        faults: &faults,
    });
    let faults = faults.into_inner();
    faults.is_empty().then_some(result).ok_or(faults)
}

/// Returns messages for the first faults, in the order of `text`. It adds no value to a message, since
/// values can be secrets.
pub fn describe(text: &str, mut faults: Vec<Fault>) -> Vec<String> {
    let place = |fault: &Fault| LineColumn::of(text, fault.span.start);
    faults.sort_by_key(|fault| fault.span.start);
    // Further syntax errors in a line follow from the first.
    let mut previous_start = None;
    faults.retain(|fault| {
        let start = text.floor_char_boundary(fault.span.start);
        let gap = previous_start
            .replace(start)
            .map(|previous| &text[previous..start]);
        !matches!(fault.problem, Problem::Syntax(_))
            || gap.is_none_or(|it| it.contains(['\n', '\r']))
    });
    let describe = |fault: &Fault| match &fault.problem {
        Problem::Syntax(why) => format!(
            "{}: {}",
            place(fault),
            explain_syntax(text, fault.span.start, why)
        ),
        Problem::Value(why) => format!("{}: {}: {why}", place(fault), fault.key),
        Problem::UnknownKey(known) => {
            let hint = match most_similar(&fault.key, known.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("the keys here are {}", known.join(", ")),
            };
            format!("{}: unknown key {:?}; {hint}", place(fault), fault.key)
        }
    };
    first_faults(&faults, |fault| shortened(&describe(fault)))
}

impl<'a> Table<'a> {
    fn find(&self, key: &str) -> Option<&'a Value<'a>> {
        self.entries?.get(key)
    }

    fn report(&self, span: Range<usize>, key: &str, problem: Problem) {
        self.faults.borrow_mut().push(Fault {
            span,
            table: self.name,
            key: key.to_owned(),
            problem,
        });
    }

    /// Whether the table has the key, valid or not.
    pub fn has(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// Reports an error at the value of `key`, or at the table if it lacks the key.
    pub fn error(&self, key: &str, message: &str) {
        let span = self.find(key).map_or(self.start..self.start, Spanned::span);
        self.report(span, key, Problem::Value(message.to_owned()));
    }

    /// Reports an error if the table lacks the key.
    pub fn require(&self, key: &str) {
        if !self.has(key) {
            self.error(key, "this key is missing");
        }
    }

    /// Reports the error in `result`, if any, at `value`, which is that of `key` or a part of it.
    pub fn convert<T>(&self, key: &str, value: &Value<'_>, result: Result<T, String>) -> Option<T> {
        let report = |why| self.report(value.span(), key, Problem::Value(why));
        result.map_err(report).ok()
    }

    /// Reads a value of any type.
    pub fn value<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a DeValue<'a>) -> Result<T, String>,
    ) -> Option<T> {
        self.known.push(key);
        let value = self.find(key)?;
        self.convert(key, value, read(value.get_ref()))
    }

    /// Reads a string.
    pub fn text<T>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.value(key, |value| as_text(value).and_then(parse))
    }

    /// Reads a boolean, which is false by default.
    pub fn flag(&mut self, key: &'static str) -> bool {
        self.flag_or(key, false)
    }

    /// Reads a boolean, which is `default` if the key is absent.
    pub fn flag_or(&mut self, key: &'static str, default: bool) -> bool {
        let needed = || "true or false is needed, without quotation marks".to_owned();
        self.value(key, |value| value.as_bool().ok_or_else(needed))
            .unwrap_or(default)
    }

    /// Reads a whole number.
    pub fn number(&mut self, key: &'static str, range: RangeInclusive<u32>) -> Option<u32> {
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
    pub fn list<T>(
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
    pub fn table(&mut self, key: &'static str) -> Self {
        let needed = || format!("a table that begins with [{key}] is needed");
        let entries = self.value(key, |value| value.as_table().ok_or_else(needed));
        self.inner(key, entries, self.find(key).map_or(0, |it| it.span().start))
    }

    /// Returns the tables `[[key]]`. `message` is the error for any other value, or more than `max`.
    pub fn tables(&mut self, key: &'static str, max: usize, message: &str) -> Vec<Self> {
        let items = self.value(key, |value| {
            let items = value.as_array().filter(|items| items.len() <= max);
            (items.filter(|items| items.iter().all(|it| it.get_ref().is_table())))
                .ok_or_else(|| message.to_owned())
        });
        let inner =
            |item: &'a Value<'a>| self.inner(key, item.get_ref().as_table(), item.span().start);
        items.map_or(Vec::new(), |it| it.iter().map(inner).collect())
    }

    fn inner(&self, name: &'static str, entries: Option<&'a DeTable<'a>>, start: usize) -> Self {
        Self {
            name,
            entries,
            start,
            known: Vec::new(),
            faults: self.faults,
        }
    }
}

impl Drop for Table<'_> {
    fn drop(&mut self) {
        for key in self.entries.into_iter().flat_map(DeTable::keys) {
            let name: &str = key.get_ref();
            if !self.known.contains(&name) {
                self.report(key.span(), name, Problem::UnknownKey(self.known.clone()));
            }
        }
    }
}

fn as_text<'v>(value: &'v DeValue<'_>) -> Result<&'v str, String> {
    (value.as_str()).ok_or_else(|| "text in quotation marks is needed".to_owned())
}
