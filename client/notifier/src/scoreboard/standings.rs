//! The copy of a hunt's standings from which all pages, searches and links are served.

use std::collections::HashMap;

use huntlog_client::proto::{self, GetScoreboardResponse};
use huntlog_json::{hunt_state, player_name, points};
use huntlog_util::text::{is_deceptive, searchable};
use huntlog_util::time::format_time_if;
use memchr::memmem::Finder;
use ring::hmac;
use serde_json::{Value, json};

use crate::config::View;
use crate::limits;

/// The players' ids, by what the public view has in their place.
pub(super) type Ids = HashMap<String, String>;

/// The rows that a browser asks for. The default is the top of the scoreboard.
#[derive(Default, PartialEq)]
pub(super) struct Query {
    search: String,
    row: Option<String>,
    pages_skipped: usize,
}

impl Query {
    /// Returns `None` if the page is not a number from 1 to 65,535.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "search" => query.search = searchable(value.trim()),
                "row" => query.row = Some(value.into_owned()),
                "page" => query.pages_skipped = value.parse::<u16>().ok()?.checked_sub(1)?.into(),
                _ => {}
            }
        }
        Some(query)
    }
}

#[derive(PartialEq)]
pub(super) struct Row {
    /// What the public view has in place of the id.
    pub player: String,
    /// The id, or the name if ids are hidden.
    label: String,
    /// The id, or a keyed hash of it if ids are hidden.
    link: String,
    pub json: Value,
}

impl Row {
    fn new(row: proto::ScoreboardRow, ids: &Ids, hides_ids: bool, key: &hmac::Key) -> Self {
        let id = ids.get(&row.player).unwrap_or(&row.player);
        let is_blank = (row.display_name.chars()).all(|c| c.is_whitespace() || is_deceptive(c));
        let name = match is_blank {
            true if hides_ids => "(no name)".to_owned(),
            true => id.clone(),
            false => player_name(&row).to_owned() + if row.display_name_cut { "…" } else { "" },
        };
        let link = match hides_ids {
            true => hex::encode(&hmac::sign(key, row.player.as_bytes()).as_ref()[..8]),
            false => id.clone(),
        };
        let mut json = json!({
            "link": link,
            "rank": row.rank,
            "name": name,
            "points": points(row.points, row.signed_points),
            "solved": row.solved,
            "last_solve_at": format_time_if(row.last_solve_at.as_ref()),
        });
        if !hides_ids {
            json["player"] = id.as_str().into();
        }
        let label = if hides_ids { name } else { id.clone() };
        Self {
            player: row.player,
            label,
            link,
            json,
        }
    }

    pub(super) fn is_linked_by(&self, query: &Query) -> bool {
        let row = query.row.as_ref();
        row.is_some_and(|it| *it == self.link || *it == self.label)
    }
}

#[derive(PartialEq)]
pub(super) struct Standings {
    /// The fields that all pages share.
    pub head: Value,
    pub rows: Vec<Row>,
    /// Each row's name and label in their searchable form, each on a line. A search has no line
    /// break, so one pass over this text finds its rows.
    searchable: String,
    /// The offset in `searchable` at which each row ends.
    row_ends: Vec<usize>,
    page_rows: usize,
}

impl Standings {
    pub(super) fn new(
        cluster_id: &str,
        hunt: &proto::Hunt,
        board: GetScoreboardResponse,
        ids: &Ids,
        view: View,
    ) -> Self {
        let as_of = board.as_of.unwrap_or_default();
        let definition = hunt.definition.clone().unwrap_or_default();
        let head = json!({
            "hunt": hunt.id,
            "title": if definition.title.is_empty() { &hunt.id } else { &definition.title },
            "state": hunt_state(hunt.state),
            "starts_at": format_time_if(definition.starts_at.as_ref()),
            "ends_at": format_time_if(definition.ends_at.as_ref()),
            "freeze_at": format_time_if(definition.freeze_at.as_ref()),
            "frozen": as_of.frozen,
            "frozen_at": format_time_if(as_of.time.as_ref().filter(|_| as_of.frozen)),
            "total": board.total,
            "unlisted": board.total.saturating_sub(board.rows.len() as u64),
        });
        // A plain hash would confirm guessed ids. Every instance knows the cluster's random id, and
        // no page has it.
        let secret = format!("{cluster_id}/{}", hunt.id);
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let rows = board.rows.into_iter();
        let rows: Vec<_> = rows
            .map(|row| Row::new(row, ids, view.hides_ids, &key))
            .collect();
        let (mut text, mut row_ends) = (String::new(), Vec::new());
        for row in &rows {
            let name = row.json["name"].as_str().unwrap_or_default();
            text += &format!("{}\n{}\n", searchable(name), searchable(&row.label));
            row_ends.push(text.len());
        }
        Self {
            head,
            rows,
            searchable: text,
            row_ends,
            page_rows: view.rows as usize,
        }
    }

    pub(super) fn deleted(id: &str, view: View) -> Self {
        let hunt = proto::Hunt {
            id: id.to_owned(),
            ..Default::default()
        };
        let mut standings = Self::new(
            "",
            &hunt,
            GetScoreboardResponse::default(),
            &Ids::new(),
            view,
        );
        standings.head["state"] = "deleted".into();
        standings
    }

    /// Returns the indexes of the rows that contain `search`.
    fn find(&self, search: &str) -> Vec<usize> {
        if search.is_empty() {
            return (0..self.rows.len()).collect();
        }
        let (finder, text) = (Finder::new(search), self.searchable.as_bytes());
        let (mut found, mut row, mut from) = (Vec::new(), 0, 0);
        while let Some(offset) = finder.find(&text[from..]) {
            while self.row_ends[row] <= from + offset {
                row += 1;
            }
            found.push(row);
            from = self.row_ends[row];
        }
        found
    }

    pub(super) fn page(&self, query: &Query) -> Value {
        let mut rows = self.find(&query.search);
        if query.row.is_some() {
            let mut is_near = vec![false; self.rows.len()];
            for index in (0..self.rows.len()).filter(|index| self.rows[*index].is_linked_by(query))
            {
                let end = self.rows.len().min(index + 1 + limits::NEIGHBOURS);
                is_near[index.saturating_sub(limits::NEIGHBOURS)..end].fill(true);
            }
            rows.retain(|index| is_near[*index]);
        }
        let mut pages = rows.chunks(self.page_rows);
        let mut document = self.head.clone();
        document["page"] = (query.pages_skipped + 1).into();
        document["pages"] = pages.len().into();
        let page = pages.nth(query.pages_skipped).unwrap_or_default();
        document["rows"] = page
            .iter()
            .map(|index| self.rows[*index].json.clone())
            .collect();
        document
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_cannot_be_computed_from_a_guessed_id() {
        let link_in = |cluster_id: &str| {
            let row = proto::ScoreboardRow {
                player: "ada@example.org".to_owned(),
                ..Default::default()
            };
            let board = GetScoreboardResponse {
                rows: vec![row],
                ..Default::default()
            };
            let view = View {
                rows: 10,
                hides_ids: true,
            };
            let mut standings = Standings::new(
                cluster_id,
                &proto::Hunt::default(),
                board,
                &Ids::new(),
                view,
            );
            standings.rows.remove(0).link
        };
        assert_eq!(link_in("one"), link_in("one"));
        assert_ne!(link_in("one"), link_in("another"));
    }

    #[test]
    fn a_search_finds_each_row_once_and_never_spans_two_texts() {
        let row = |(player, name): (&str, &str)| proto::ScoreboardRow {
            player: player.to_owned(),
            display_name: name.to_owned(),
            ..Default::default()
        };
        let rows = [("ab", "Abab"), ("c", "Zoë"), ("d", "Crab")];
        let board = GetScoreboardResponse {
            rows: rows.map(row).into(),
            ..Default::default()
        };
        let view = View {
            rows: 10,
            hides_ids: false,
        };
        let standings = Standings::new("", &proto::Hunt::default(), board, &Ids::new(), view);
        for (search, expected) in [
            ("", &[0, 1, 2][..]),
            ("ab", &[0, 2]),
            ("zoe", &[1]),
            ("d", &[2]),
            ("ec", &[]),
            ("c\nc", &[]),
        ] {
            assert_eq!(standings.find(&searchable(search)), expected, "{search}");
        }
    }
}
