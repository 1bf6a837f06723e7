//! The names of teams and puzzles: which spellings are one name, and the id that each gets.

use std::collections::{HashMap, HashSet};

use huntlog_client::limits;
use huntlog_machine::is_unseen;
use huntlog_util::text::is_deceptive;
use unicode_normalization::{UnicodeNormalization as _, is_nfc};

/// A team or a puzzle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Named {
    pub id: String,
    /// The first spelling in the file.
    pub name: String,
}

/// Whether the cluster accepts a name as an id and keeps it unchanged: every character is
/// visible, and the name is composed (NFC).
pub(crate) fn is_id(name: &str) -> bool {
    (1..=limits::NAME_BYTES).contains(&name.len()) && visible(name) == name && is_nfc(name)
}

/// Returns `name` without invisible characters, and with plain spaces.
fn visible(name: &str) -> String {
    let spaced = name.replace(char::is_whitespace, " ");
    let shown = spaced.replace(|c| is_unseen(c) || is_deceptive(c), "");
    shown.trim().to_owned()
}

/// Returns `spelling` without differences of case, spacing and Unicode.
fn form(spelling: &str) -> String {
    let form: String = visible(spelling).nfkc().collect();
    let spaced = Vec::from_iter(form.split_whitespace()).join(" ");
    spaced.replace(['‘', '’'], "'").to_lowercase()
}

/// Gives all encodings of one text, such as `é` in one character or two, the first of them.
pub(super) fn unify_encodings<'a>(names: impl Iterator<Item = &'a mut String>) {
    let mut firsts: HashMap<String, String> = HashMap::new();
    for name in names {
        let composed: String = name.as_str().nfc().collect();
        let first = firsts.entry(composed).or_insert_with(|| name.clone());
        name.clone_from(first);
    }
}

/// The names of one column, in the order of their first guesses.
#[derive(Default)]
pub(super) struct Names {
    what: &'static str,
    /// Whether different spellings are always different names.
    is_exact: bool,
    /// The forms that the file shows to stand for several names.
    shared_forms: HashSet<String>,
    names: Vec<String>,
    by_spelling: HashMap<String, usize>,
    /// The same, by [`form`].
    by_form: HashMap<String, usize>,
    /// The first two spellings that were taken for one name.
    merged: Option<[String; 2]>,
    notes: Vec<String>,
}

impl Names {
    pub(super) fn new(what: &'static str, is_exact: bool) -> Self {
        Self {
            what,
            is_exact,
            ..Self::default()
        }
    }

    /// Keeps the spellings of a form apart if two of them have the same partner in `solves`, since
    /// a team solves a puzzle only once. Each solve is a name of this column, and one of the other.
    pub(super) fn keep_apart<'a>(&mut self, solves: impl Iterator<Item = (&'a str, &'a str)>) {
        let (what, mut spellings) = (self.what, HashMap::new());
        for (name, partner) in solves.filter(|_| !self.is_exact) {
            let first = *spellings.entry((form(name), partner)).or_insert(name);
            if first != name && self.shared_forms.insert(form(name)) {
                let why = format!("both have a solve with {partner:?}");
                (self.notes).push(format!("{what}s {first:?} and {name:?} stay apart: {why}"));
            }
        }
    }

    /// Returns the number of the name that is spelt so.
    pub(super) fn number(&mut self, spelling: &str) -> usize {
        if let Some(number) = self.by_spelling.get(spelling) {
            return *number;
        }
        let (form, what, next) = (form(spelling), self.what, self.names.len());
        let number = match self.is_exact || self.shared_forms.contains(&form) {
            true => next,
            false => *self.by_form.entry(form).or_insert(next),
        };
        match self.names.get(number) {
            Some(name) => {
                (self.notes).push(format!("{what} {spelling:?} is taken for {name:?}"));
                (self.merged).get_or_insert_with(|| [name.clone(), spelling.to_owned()]);
            }
            None => self.names.push(spelling.to_owned()),
        }
        self.by_spelling.insert(spelling.to_owned(), number);
        number
    }

    /// Fails if two spellings were taken for one name, since the file does not show that they are.
    pub(super) fn check_unambiguous(&self) -> Result<(), String> {
        let Some([one, other]) = &self.merged else {
            return Ok(());
        };
        Err(format!(
            "{one:?} and {other:?} may be one {} or two; give --merge-names or --exact-names",
            self.what
        ))
    }

    /// Gives each name an id that does not reveal it, since an erasure leaves ids in place.
    pub(super) fn finish_opaque(mut self, notes: &mut Vec<String>) -> Vec<Named> {
        notes.append(&mut self.notes);
        let named = (1..).zip(self.names).map(|(number, name)| Named {
            id: format!("{}-{number:03}", self.what),
            name,
        });
        named.collect()
    }

    /// Gives each name an id: what can be seen of it, or else a number. Adds every change to `notes`.
    pub(super) fn finish(mut self, notes: &mut Vec<String>) -> Vec<Named> {
        let mut taken: HashSet<_> = self.names.iter().filter(|it| is_id(it)).cloned().collect();
        let named = (1..).zip(self.names).map(|(number, name)| {
            let mut id: String = visible(&name).nfc().collect();
            if !is_id(&id) || (id != name && !taken.insert(id.clone())) {
                id = format!("{}-{number}", self.what);
                while !taken.insert(id.clone()) {
                    id.push('\'');
                }
            }
            if id != name {
                (self.notes).push(format!("{} {name:?} gets the id {id:?}", self.what));
            }
            Named { id, name }
        });
        let named = named.collect();
        notes.append(&mut self.notes);
        named
    }
}
