//! I11: tests of the largest legal requests and the largest answers against their bounds.

use huntlog_machine::committed::events;
use huntlog_machine::{LATEST_LEVEL, Machine, TreasureStats};
use huntlog_proto::encoded::Page;
use huntlog_proto::v1;
use huntlog_raft::PartitionId;
use proptest::prelude::*;
use prost::Message as _;

use super::testing::{Replica, batch_of, event_in, hunt_created};
use super::{
    InvalidRequest, clue_stats_to_proto, encode_committed, fill_page, hunt_to_proto,
    settled_batch_command, summary_to_proto,
};
use crate::limits;

/// Returns an id of `bytes` bytes, or of a few more if `number` needs them.
fn id(number: usize, bytes: usize) -> String {
    format!("{number:x>bytes$}")
}

fn batch(events: Vec<v1::Event>) -> v1::Batch {
    batch_of(&id(0, limits::ID_BYTES_MAX), 1, events)
}

fn created(hunt: &str, definition: v1::HuntDefinition) -> v1::Event {
    event_in(hunt, "", hunt_created(definition))
}

/// Applies this batch alone. Returns the machine, and the events as a reader gets them.
fn play(batch: v1::Batch) -> Result<(Machine, Page), InvalidRequest> {
    let mut replica = Replica::new(LATEST_LEVEL, 1, &[&batch.session]);
    let named = settled_batch_command(batch, replica.machine.view(), false, 0)?;
    let (entry, applied) = replica.apply([&named.command]);
    let mut page = Page::default();
    for event in events(&entry, &applied.record).expect("whole") {
        encode_committed(PartitionId(0), 2, &event.expect("whole"), &mut page.events)
            .expect("whole");
    }
    Ok((replica.machine, page))
}

/// The shape of a definition's clues and treasures.
#[derive(Debug, Clone)]
struct Shape {
    id_bytes: usize,
    title_bytes: usize,
    /// Whether each clue requires the first one.
    behind_first: bool,
    /// The number of plain-text answers per clue. Each is one byte long, and takes 34 bytes
    /// once hashed.
    answers: usize,
    hints: usize,
    treasures: usize,
}

impl Shape {
    fn definition(&self, clues: usize) -> v1::HuntDefinition {
        let first = id(0, self.id_bytes);
        let requires = |number| match self.behind_first && number > 0 {
            true => vec![first.clone()],
            false => Vec::new(),
        };
        let hint = |number| v1::Hint {
            id: id(number, self.id_bytes),
            cost: u32::MAX,
        };
        let clue = |number| v1::Clue {
            id: id(number, self.id_bytes),
            title: "x".repeat(self.title_bytes),
            requires: requires(number),
            points: u32::MAX,
            answers: vec!["x".to_owned(); self.answers],
            hints: (0..self.hints).map(hint).collect(),
            ..v1::Clue::default()
        };
        let treasure = |number| v1::Treasure {
            id: id(number, self.id_bytes),
            title: "x".repeat(self.title_bytes),
            limit: u32::MAX,
            points: u32::MAX,
            requires: vec![first.clone()],
        };
        v1::HuntDefinition {
            title: "x".repeat(self.title_bytes),
            clues: (0..clues).map(clue).collect(),
            treasures: (0..self.treasures).map(treasure).collect(),
            ..v1::HuntDefinition::default()
        }
    }

    /// Returns approximately the maximum number of clues that a definition of this shape
    /// can have.
    fn clues_max(&self) -> usize {
        let whole = |clues| self.definition(clues).encoded_len();
        let (sent, rest) = (whole(3) - whole(2), whole(0));
        let answered = sent + 18 + self.answers * (34 - 3);
        let by_event = limits::EVENT_BYTES_MAX.saturating_sub(rest) / sent;
        let by_definition = limits::DEFINITION_BYTES_MAX.saturating_sub(rest) / answered;
        by_event
            .min(by_definition)
            .min(huntlog_machine::limits::CLUES_MAX)
    }
}

fn shape() -> impl Strategy<Value = Shape> {
    let most = |most: usize| prop_oneof![Just(0), Just(most), 0..most];
    (
        8..=limits::ID_BYTES_MAX,
        most(limits::TEXT_BYTES_MAX),
        any::<bool>(),
        prop_oneof![Just(1), 1..40_usize, Just(20_000)],
        most(3),
        most(huntlog_machine::limits::TREASURES_MAX),
    )
        .prop_map(
            |(id_bytes, title_bytes, behind_first, answers, hints, treasures)| Shape {
                id_bytes,
                title_bytes,
                behind_first,
                answers,
                hints,
                treasures,
            },
        )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Close to the limits, a definition is either refused as too large, or accepted and
    /// later returned whole.
    #[test]
    #[ignore = "slow: scripts/test --ci"]
    fn the_largest_hunts_are_refused_or_returned_whole(shape in shape(), over in 0..3_usize) {
        let clues = (shape.clues_max() + over).saturating_sub(1).max(1);
        let request = batch(vec![created(&id(0, limits::ID_BYTES_MAX), shape.definition(clues))]);
        let (machine, page) = match play(request) {
            Ok(played) => played,
            Err(refused) => {
                prop_assert!(refused.0.iter().all(|fault| fault.message.contains("at most")));
                return Ok(());
            }
        };
        let view = machine.view();
        let hunt = hunt_to_proto(view.hunts(None, 1).next().expect("it is created"));
        prop_assert!(!hunt.definition.as_ref().expect("it has one").answers_cut);
        prop_assert!(hunt.encoded_len() <= limits::HUNT_BYTES_MAX + limits::RESPONSE_HEAD_BYTES_MAX);
        let event_bytes = limits::DEFINITION_BYTES_MAX + 2 * limits::RESPONSE_HEAD_BYTES_MAX;
        prop_assert!(page.events.size_bytes() <= event_bytes);
    }
}

/// The longest possible titles fill more than one page.
#[test]
fn hunt_pages_are_bounded_and_link_to_the_next_page() {
    let shape = Shape {
        id_bytes: 1,
        title_bytes: limits::TEXT_BYTES_MAX,
        behind_first: false,
        answers: 1,
        hints: 0,
        treasures: 0,
    };
    let hunts = 0..limits::PAGE_ITEMS_MAX;
    let created = hunts.map(|hunt| created(&id(hunt, limits::ID_BYTES_MAX), shape.definition(1)));
    let (machine, _) = play(batch(created.collect())).expect("it is legal");
    let view = machine.view();
    let (mut listed, mut pages, mut page_token) = (0, 0, String::new());
    loop {
        let asked = super::page(1_000, &page_token).expect("it is ours");
        let hunts = view.hunts(asked.after.as_deref(), asked.size + 1);
        let (hunts, next) = fill_page(
            hunts.map(|hunt| summary_to_proto(view.partition(), hunt)),
            asked.size,
            |hunt| &hunt.id,
        );
        (listed, pages, page_token) = (listed + hunts.len(), pages + 1, next);
        let next_page_token = page_token.clone();
        let answer = v1::ListHuntsResponse {
            hunts,
            next_page_token,
            ..Default::default()
        };
        let bytes_max = limits::PAGE_BYTES_MAX + limits::RESPONSE_HEAD_BYTES_MAX;
        assert!(answer.encoded_len() <= bytes_max);
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!((listed, pages), (limits::PAGE_ITEMS_MAX, 2));
}

/// Every field is at its longest, with as many items as possible.
#[test]
fn the_largest_responses_are_within_their_bounds() {
    let name = || id(0, limits::ID_BYTES_MAX);
    let names = |count| vec![name(); count];
    let (clues, treasures) = (
        huntlog_machine::limits::CLUES_MAX,
        huntlog_machine::limits::TREASURES_MAX,
    );
    let clue = clue_stats_to_proto(huntlog_machine::ClueStats {
        clue: &name(),
        attempts: u64::MAX,
        solves: u64::MAX,
    });
    let treasure = super::views::treasure_stats_to_proto(TreasureStats {
        treasure: &name(),
        limit: u32::MAX,
        winners: Vec::new(),
        winner_count: u64::MAX,
    });
    let earliest = prost_types::Timestamp {
        seconds: -62_135_596_800,
        nanos: 999_999_999,
    };
    let row = v1::ScoreboardRow {
        rank: u64::MAX,
        player: name(),
        points: u64::MAX,
        solved: u32::MAX,
        last_solve_offset: Some(u64::MAX),
        last_solve_at: Some(earliest),
        last_solve_occurred_at: Some(earliest),
        signed_points: i64::MIN,
        display_name: "x".repeat(limits::SCOREBOARD_NAMES_BYTES_MAX / limits::SCOREBOARD_ROWS_MAX),
        display_name_cut: true,
        tie_break_offset: Some(u64::MAX),
    };
    let as_of = Some(v1::AsOf {
        partition: u32::MAX,
        offset: u64::MAX,
        time: Some(earliest),
        revision: u64::MAX,
        provisional: true,
        frozen: true,
        amendment_unfinished: true,
        public_view: true,
        fold: Some(v1::Fold {
            origin: i32::MAX,
            first_log_index: u64::MAX,
            changes: u64::MAX,
        }),
        staleness: Some(v1::Staleness {
            since_leader_contact: Some(prost_types::Duration {
                seconds: i64::MAX,
                nanos: 999_999_999,
            }),
        }),
    });

    let mut hunt = v1::Hunt {
        id: name(),
        state: i32::MAX,
        definition: None,
        revision: u64::MAX,
        players: u64::MAX,
        clues: vec![clue.clone(); clues],
        treasures: vec![treasure; treasures],
        titles_cut: true,
        state_revision: u64::MAX,
        started_at: Some(earliest),
    };
    hunt.treasures[0].winners = names(limits::HUNT_WINNERS_MAX);
    let hunt = v1::GetHuntResponse {
        hunt: Some(hunt),
        as_of,
    };
    let scoreboard = v1::GetScoreboardResponse {
        rows: vec![row.clone(); limits::SCOREBOARD_ROWS_MAX],
        total: u64::MAX,
        clues: vec![clue; clues],
        as_of,
    };
    let player = v1::Player {
        id: name(),
        public_id: format!("#{}", u64::MAX),
        display_name: "x".repeat(limits::TEXT_BYTES_MAX),
        status: i32::MAX,
        row: Some(row),
        solved_clues: Vec::new(),
        open_clues: names(clues),
        hidden: true,
        points: u64::MAX,
        lockouts: vec![
            v1::ClueLockout {
                clue: name(),
                until: Some(super::timestamp_of_ms(253_402_300_798_999))
            };
            clues
        ],
        treasures: names(treasures),
        display_name_cut: true,
        signed_points: i64::MIN,
        // The ids of hints are bounded by the definition, in which they are too.
        progress: vec![
            v1::ClueProgress {
                clue: name(),
                attempts: u32::MAX,
                attempts_left: Some(u32::MAX),
                hints: Vec::new(),
            };
            clues
        ],
    };
    let player = v1::GetPlayerResponse {
        player: Some(player),
        as_of,
    };
    for (bytes, bytes_max) in [
        (
            hunt.encoded_len(),
            limits::HUNT_BYTES_MAX - limits::DEFINITION_BYTES_MAX,
        ),
        (scoreboard.encoded_len(), limits::SCOREBOARD_BYTES_MAX),
        (
            player.encoded_len(),
            limits::PLAYER_BYTES_MAX - limits::DEFINITION_BYTES_MAX,
        ),
    ] {
        assert!(bytes <= bytes_max + limits::RESPONSE_HEAD_BYTES_MAX);
        // The bound must be tight: the largest answer takes over 90% of it.
        assert!(bytes > bytes_max / 10 * 9, "{bytes} of {bytes_max}");
    }
}
