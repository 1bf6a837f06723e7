//! A view's address: its page and its parameters.

use std::fmt::Display;
use std::str::FromStr;

use super::problem::Problem;
use super::routes::Page;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Query {
    pub page: Page,
    /// The parameters that are not empty. A form also sends its empty fields.
    pairs: Vec<(String, String)>,
}

impl Query {
    pub(super) fn to(page: Page) -> Self {
        Self::parse(page, "")
    }

    pub(super) fn parse(page: Page, text: &str) -> Self {
        let pairs = form_urlencoded::parse(text.as_bytes()).into_owned();
        let pairs = pairs.filter(|(_, value)| !value.is_empty()).collect();
        Self { page, pairs }
    }

    /// Refuses parameters that the page would ignore.
    pub(super) fn check(&self) -> Result<(), Problem> {
        let known = self.page.parameters();
        for (index, (name, value)) in self.pairs.iter().enumerate() {
            if !known.contains(&name.as_str()) {
                let why = format!("this page has no parameter `{name}`; it has {known:?}");
                return Err(Problem::usage(why));
            }
            // A shell would cut a command's argument there.
            if value.contains('\0') {
                return Err(Problem::usage(format!("`{name}` has a NUL character")));
            }
            if self.pairs[..index].iter().any(|it| it.0 == *name) {
                return Err(Problem::usage(format!("`{name}` is given twice")));
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let pair = self.pairs.iter().find(|it| it.0 == name);
        pair.map(|(_, value)| value.as_str())
    }

    /// Returns a parameter, or else the empty text.
    pub(super) fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().to_owned()
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, Problem> {
        let missing = || Problem::usage(format!("`{name}` is missing"));
        self.get(name).ok_or_else(missing)
    }

    pub(super) fn parsed<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Problem> {
        let parsed = self.get(name).map(|it| it.trim().parse()).transpose();
        parsed.map_err(|error| Problem::usage(format!("`{name}`: {error}")))
    }

    /// Returns the address of `page`, with those of the parameters that `names` lists.
    pub(super) fn carry(&self, page: Page, names: &[&str]) -> Self {
        let mut pairs = self.pairs.clone();
        pairs.retain(|(name, _)| names.contains(&name.as_str()));
        Self { page, pairs }
    }

    pub(super) fn without(&self, name: &str) -> Self {
        let mut other = self.clone();
        other.pairs.retain(|it| it.0 != name);
        other
    }

    pub(super) fn with(&self, name: &str, value: impl Display) -> Self {
        let mut other = self.without(name);
        other.pairs.push((name.to_owned(), value.to_string()));
        other
    }

    pub(super) fn url(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        match query.extend_pairs(&self.pairs).finish() {
            query if query.is_empty() => self.page.path().to_owned(),
            query => format!("{}?{query}", self.page.path()),
        }
    }
}
