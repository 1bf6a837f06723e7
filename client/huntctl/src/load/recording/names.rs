//! The names of teams and puzzles: which spellings are one name, and the id that each gets.

use std::collections::{HashMap, HashSet};

use huntlog_client::limits;
use huntlog_json::text::is_deceptive;
use huntlog_machine::is_unseen;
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

/// The names of one column, in the order of their first guesses.
pub(super) struct Names {
    what: &'static str,
    /// Whether names are ids already, so that different spellings are different names.
    are_ids: bool,
    names: Vec<String>,
    by_spelling: HashMap<String, usize>,
    /// The same, by a form without differences of case, spacing and Unicode.
    by_form: HashMap<String, usize>,
    notes: Vec<String>,
}

impl Names {
    pub(super) fn new(what: &'static str, are_ids: bool) -> Self {
        Self {
            what,
            are_ids,
            names: Vec::new(),
            by_spelling: HashMap::new(),
            by_form: HashMap::new(),
            notes: Vec::new(),
        }
    }

    /// Returns the number of the name that is spelt so.
    pub(super) fn number(&mut self, spelling: &str) -> usize {
        if let Some(number) = self.by_spelling.get(spelling) {
            return *number;
        }
        let form: String = visible(spelling).nfkc().collect();
        let form = Vec::from_iter(form.split_whitespace())
            .join(" ")
            .replace(['‘', '’'], "'");
        let form = match self.are_ids {
            true => spelling.to_owned(),
            false => form.to_lowercase(),
        };
        let number = *self.by_form.entry(form).or_insert(self.names.len());
        match self.names.get(number) {
            Some(name) => {
                (self.notes).push(format!("{} {spelling:?} is taken for {name:?}", self.what))
            }
            None => self.names.push(spelling.to_owned()),
        }
        self.by_spelling.insert(spelling.to_owned(), number);
        number
    }

    /// Gives each name an id: what can be seen of it, or else a number. Adds every change to `notes`.
    pub(super) fn finish(mut self, notes: &mut Vec<String>) -> Vec<Named> {
        let seen = |name: &str| visible(name).nfc().collect::<String>();
        let mut taken: HashSet<String> = self.names.iter().map(|name| seen(name)).collect();
        let named = (1..).zip(self.names).map(|(number, name)| {
            let mut id = seen(&name);
            if !is_id(&id) {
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
