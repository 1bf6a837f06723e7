//! The parts that pages are made of. maud escapes every value that is not `Markup`.

use std::fmt::Display;

use huntlog_util::text::printable;
use huntlog_util::time::format_time;
use maud::{Markup, Render, html};
use prost_types::Timestamp;

use super::limits::PAGE_ROWS;
use super::problem::Problem;
use super::query::Query;
use super::routes::Page;

/// Shows text from users or nodes. It cannot hide characters, or reorder the text around it.
pub(super) fn text(text: &str) -> Markup {
    html! { bdi { (printable(text)) } }
}

/// Formats a whole number with thousands separators.
pub(super) fn number(number: impl Display) -> String {
    let mut digits = number.to_string();
    let sign = usize::from(digits.starts_with('-'));
    for place in (sign + 1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(place, ',');
    }
    digits
}

/// Formats a time in UTC, to the second.
pub(super) fn time(time: Option<Timestamp>) -> String {
    let whole = |time| format_time(&Timestamp { nanos: 0, ..time }).replace(['T', 'Z'], " ");
    time.map_or("–".to_owned(), |it| whole(it).trim_end().to_owned())
}

#[derive(Clone, Copy, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub(super) enum Tone {
    Good,
    Warning,
    Bad,
    Plain,
}

/// Shows a state in words. The style sheet gives each tone a symbol as well as a colour.
pub(super) fn badge(tone: Tone, words: &str) -> Markup {
    html! { span.badge.(tone.to_string()) { (printable(words)) } }
}

impl Render for Problem {
    fn render(&self) -> Markup {
        html! { .notice.warning { strong { (self.summary().1) } p { (text(&self.message)) } } }
    }
}

pub(super) fn panel(title: &str, content: impl Render) -> Markup {
    html! { section.panel { h2 { (title) } (content) } }
}

pub(super) fn figure(label: &str, value: impl Render) -> Markup {
    html! { div { dt { (label) } dd { (value) } } }
}

/// Shows `rows` as a table, or `if_empty` if there are none. A heading that ends in `#` is that of
/// numbers, and one that starts with `~` is that of a column that narrow screens leave out.
pub(super) fn table(
    label: &str,
    headings: &[&str],
    rows: impl IntoIterator<Item = Vec<Markup>>,
    if_empty: impl Render,
) -> Markup {
    let rows = Vec::from_iter(rows.into_iter().map(|cells| {
        html! { tr { @for (cell, name) in cells.iter().zip(headings) {
            td.number[name.ends_with('#')].wide[name.starts_with('~')] { (cell) }
        } } }
    }));
    html! {
        @if rows.is_empty() {
            .empty { (if_empty) }
        } @else {
            // The keyboard can scroll only what it can focus.
            .scroll tabindex="0" role="region" aria-label=(label) { table {
                thead { tr { @for name in headings {
                    th.number[name.ends_with('#')].wide[name.starts_with('~')] scope="col" {
                        (name.trim_matches(['#', '~']))
                    }
                } } }
                tbody { @for row in rows { (row) } }
            } }
        }
    }
}

/// Makes the cells of a row from values of any types.
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { vec![$(maud::Render::render(&$cell)),*] };
}
pub(super) use cells;

pub(super) fn link(to: &Query, content: impl Render) -> Markup {
    html! { a href=(to.url()) { (content) } }
}

pub(super) fn hunt_link(hunt: &str) -> Markup {
    link(&Query::to(Page::Hunt).with("hunt", hunt), text(hunt))
}

/// Shows one of several links, of which the `current` one is marked.
pub(super) fn tab(to: &Query, label: &str, is_current: bool) -> Markup {
    html! { a href=(to.url()) aria-current=[is_current.then_some("page")] { (label) } }
}

/// Pages through `total` rows, of which the parameter `name` has skipped `skip`.
pub(super) fn pager(query: &Query, name: &str, skip: u64, total: u64) -> Markup {
    let size = u64::from(PAGE_ROWS);
    let end = skip.saturating_add(size).min(total);
    html! {
        @if skip > 0 || end < total { .pager {
            @if skip < end { span { (number(skip + 1)) " to " (number(end)) " of " (number(total)) } }
            @if skip > 0 { (link(&query.with(name, skip.min(total).saturating_sub(size)), "Previous")) }
            @if end < total { (link(&query.with(name, end), "Next")) }
        } }
    }
}

/// Pages through a list by a node's tokens, which lead only forwards.
pub(super) fn token_pager(query: &Query, name: &str, next: &str) -> Markup {
    html! {
        .pager {
            @if query.get(name).is_some() { (link(&query.without(name), "First page")) }
            @if !next.is_empty() { (link(&query.with(name, next), "Next")) }
        }
    }
}

/// Shows a form that leads to `page`, and passes on the parameters in `kept`.
pub(super) fn form(query: &Query, page: Page, kept: &[&str], fields: Markup, verb: &str) -> Markup {
    html! {
        form action=(page.path()) {
            (fields)
            button { (verb) }
            @for name in kept { @if let Some(value) = query.get(name) {
                input type="hidden" name=(name) value=(value);
            } }
        }
    }
}

/// Shows a text field for the parameter `name`.
pub(super) fn field(query: &Query, name: &str, label: &str, hint: &str) -> Markup {
    html! {
        label {
            (label)
            input name=(name) value=(query.text(name)) placeholder=(hint)
                autocomplete="off" autocapitalize="off" spellcheck="false";
        }
    }
}

pub(super) fn command(line: &str) -> Markup {
    html! { .command { code { (printable(line)) } button type="button" data-copy { "Copy" } } }
}

pub(super) fn bar(label: &str, value: impl Render, max: impl Render) -> Markup {
    html! { progress value=(value) max=(max) aria-label=(label) {} }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        assert_eq!(
            [0, 999, -999, 1_000, -123_456, 1_234_567].map(number),
            ["0", "999", "-999", "1,000", "-123,456", "1,234,567"]
        );
    }
}
