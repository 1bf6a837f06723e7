//! I46: whichever way a reader finds its events, it gets those of a plain filter over the whole log.

use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::committed::{self, CommittedEvent, Filter};
use huntlog_machine::{
    Batch, Clue, EffectType, EncodedCommand, Event, EventKind, EventType, HuntDefinition,
    LevelRange, Timestamp, answer_hash, encode_batch, encode_open_session, encode_raise_level,
};
use huntlog_raft::AppliedEntry;
use parking_lot::Mutex;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use tokio_util::task::AbortOnDropHandle;

use super::recorded::tests::OnDisk;
use super::*;
use crate::limits;
use crate::partition::Budgets;

const HUNTS: &[&str] = &["north", "south"];
const PLAYERS: &[&str] = &["ada", "bo", "cy"];
const CLUES: &[&str] = &["1", "2", "3", "4"];
/// The time at which the clock ends the second hunt.
const END: Timestamp = Timestamp {
    seconds: 1,
    nanos: 0,
};

fn event(hunt: &str, player: &str, kind: EventKind) -> Event {
    Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        occurred_at: None,
        kind,
        metadata: Default::default(),
    }
}

fn guess(clue: &str, answer: &str) -> EventKind {
    EventKind::ClueAttempted {
        clue: clue.to_owned(),
        answer: answer.to_owned(),
    }
}

fn position(bytes: usize) -> EventKind {
    EventKind::Custom {
        type_name: "position".to_owned(),
        payload: vec![0; bytes].into(),
    }
}

fn purchase() -> EventKind {
    EventKind::Custom {
        type_name: "purchase".to_owned(),
        payload: vec![1].into(),
    }
}

fn guesses_of(player: &str) -> Filter {
    Filter {
        hunts: vec![HUNTS[0].to_owned()],
        players: vec![player.to_owned()],
        types: vec![EventType::ClueAttempted],
        ..Filter::default()
    }
}

fn describe(index: u64, committed: &CommittedEvent<'_>) -> String {
    let mut short = committed.clone();
    if let huntlog_machine::KindRef::Custom { payload, .. } = &mut short.event.kind {
        *payload = &payload[..1];
    }
    format!("{index} {short:?}")
}

/// Waits until all other tasks are idle, since only then the paused clock advances.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Two running hunts.
struct Game {
    disk: OnDisk,
    log: Vec<AppliedEntry>,
    sequence: u64,
}

impl Game {
    fn new(index_bytes_max: usize) -> Self {
        let mut budgets = Budgets::default();
        budgets.player_indexes = PlayerIndexes::new(index_bytes_max);
        let mut game = Self {
            disk: OnDisk::with_budgets(budgets),
            log: Vec::new(),
            sequence: 0,
        };
        game.apply(&[encode_open_session("s", b"a nonce")]);
        game.apply(&[encode_raise_level(LevelRange::SUPPORTED.max)]);
        for (hunt, ends_at) in HUNTS.iter().zip([None, Some(END)]) {
            let clue = |id: &&str| Clue {
                id: (*id).to_owned(),
                answer_hashes: vec![answer_hash(b"", "right")],
                ..Clue::default()
            };
            let definition = HuntDefinition {
                clues: CLUES.iter().map(clue).collect(),
                ends_at,
                ..HuntDefinition::default()
            };
            let registered = EventKind::PlayerRegistered {
                display_name: String::new(),
                hidden: false,
                early_by_ms: 0,
            };
            let mut events = vec![
                event(hunt, "", EventKind::HuntCreated(Box::new(definition))),
                event(hunt, "", EventKind::HuntStarted),
            ];
            events.extend(
                PLAYERS
                    .iter()
                    .map(|player| event(hunt, player, registered.clone())),
            );
            game.append(vec![events]);
        }
        assert_eq!(game.end().end_offset, 10);
        game
    }

    fn apply(&mut self, commands: &[EncodedCommand]) {
        self.log.push(self.disk.apply_to_tail(commands));
    }

    /// Appends `batches` in one entry.
    fn append(&mut self, batches: Vec<Vec<Event>>) {
        let encode = |events| {
            self.sequence += 1;
            encode_batch(&Batch {
                session: "s".to_owned(),
                epoch: 0,
                sequence: self.sequence,
                expected: Vec::new(),
                events,
            })
        };
        let commands: Vec<_> = batches.into_iter().map(encode).collect();
        self.apply(&commands);
    }

    fn end(&self) -> AppliedMark {
        self.disk.replica.tail().mark()
    }

    fn plain_filter(&self, filter: &Filter, from_offset: u64) -> Vec<String> {
        let mut found = Vec::new();
        for entry in &self.log {
            for committed in committed::events(&entry.data, &entry.record).expect("whole") {
                let committed = committed.expect("whole");
                if committed.offset >= from_offset && filter.matches(&committed) {
                    found.push(describe(entry.index(), &committed));
                }
            }
        }
        found
    }

    async fn reader(&self, filter: &Filter, from_offset: u64) -> EventReader {
        let reader = EventReader::new(self.disk.replica.clone(), from_offset, filter.clone());
        reader.await.expect("it is kept").with_player_index()
    }

    /// Reads a player's guesses. Returns their number, and the bytes of the entries passed.
    async fn read_guesses(&self, player: &str) -> (usize, usize) {
        self.read(&guesses_of(player), 0).await
    }

    async fn read(&self, filter: &Filter, from_offset: u64) -> (usize, usize) {
        let mut reader = self.reader(filter, from_offset).await;
        let found = read_to(&mut reader, self.end()).await;
        assert!(
            found == self.plain_filter(filter, from_offset),
            "I46: a read of {filter:?}"
        );
        (found.len(), reader.read_bytes())
    }

    fn index_bytes(&self, history_start: u64) -> usize {
        self.disk
            .replica
            .budgets
            .player_indexes
            .evict(|_| history_start)
    }
}

/// Reads as a page sender does, with pages of seven events.
async fn read_to(reader: &mut EventReader, end: AppliedMark) -> Vec<String> {
    let (mut found, mut step) = (Vec::new(), Step::Short);
    loop {
        let sink = |index, committed: &CommittedEvent<'_>| {
            found.push(describe(index, committed));
            if found.len() % 7 == 0 {
                Flow::Full
            } else {
                Flow::More
            }
        };
        if reader.next_chunk(end, step, sink).await.expect("readable") {
            assert!(reader.next_offset() >= end.end_offset);
            return found;
        }
        step = Step::Long;
    }
}

/// A subscriber without a timer for progress, which would hide a missed wake-up.
struct Subscriber {
    filter: Filter,
    from_offset: u64,
    /// The events of the start, and of each wake-up.
    received: Arc<Mutex<Vec<Vec<String>>>>,
    _task: AbortOnDropHandle<()>,
}

impl Subscriber {
    async fn start(game: &Game, filter: Filter, from_offset: u64) -> Self {
        let mut reader = game.reader(&filter, from_offset).await;
        reader.subscribe();
        let (received, mut end) = (Arc::<Mutex<Vec<_>>>::default(), game.end());
        let shared = received.clone();
        let _task = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let found = read_to(&mut reader, end).await;
                shared.lock().push(found);
                reader.wait_for_match().await;
                end = reader.subscribed_end();
            }
        }));
        Self {
            filter,
            from_offset,
            received,
            _task,
        }
    }
}

#[derive(Debug, Clone)]
enum Action {
    Append(Vec<Vec<Event>>),
    /// More guesses than a feed lists.
    Flood(&'static str),
    /// An entry that is too large for a short step.
    AppendLarge,
    EndByClock,
    EvictTail,
    Read(Filter, Option<Index>),
    Subscribe(Filter, Option<Index>),
    Unsubscribe(Index),
    /// Lets the other tasks run a little.
    Yield,
    Check,
}

fn any_filter() -> impl Strategy<Value = Filter> {
    let ids = |ids| vec(select(ids).prop_map(str::to_owned), 0..3);
    let types = prop_oneof![
        Just(vec![]),
        Just(vec![EventType::ClueAttempted]),
        subsequence(
            vec![
                EventType::Custom,
                EventType::HuntFinished,
                EventType::PlayerRegistered
            ],
            1..3
        ),
    ];
    let effects = select(vec![vec![], vec![], vec![EffectType::ClueSolved]]);
    let custom_types = select(vec![vec![], vec![], vec!["purchase".to_owned()]]);
    let prefixes = select(vec![vec![], vec![], vec![HUNTS[0][..1].to_owned()]]);
    let hunts = (ids(HUNTS), prefixes);
    let lists = (hunts, ids(PLAYERS), types, effects, custom_types);
    lists.prop_map(|(hunts, players, types, effects, custom_types)| Filter {
        hunts: hunts.0,
        hunt_prefixes: hunts.1,
        players,
        types,
        effects,
        custom_types: custom_types.into_iter().collect(),
    })
}

fn any_action() -> impl Strategy<Value = Action> {
    let kind = prop_oneof![
        4 => select(CLUES).prop_map(|clue| guess(clue, "Wrong")),
        1 => select(CLUES).prop_map(|clue| guess(clue, "right")),
        1 => Just(guess("rejected", "")),
        2 => Just(position(1)),
        1 => Just(purchase()),
    ];
    let events = (select(HUNTS), select(PLAYERS), kind)
        .prop_map(|(hunt, player, kind)| event(hunt, player, kind));
    let reader = || (any_filter(), any::<Option<Index>>());
    prop_oneof![
        10 => vec(vec(events, 1..4), 0..3).prop_map(Action::Append),
        1 => select(PLAYERS).prop_map(Action::Flood),
        1 => Just(Action::AppendLarge),
        1 => Just(Action::EndByClock),
        2 => Just(Action::EvictTail),
        4 => reader().prop_map(|(filter, from)| Action::Read(filter, from)),
        5 => reader().prop_map(|(filter, from)| Action::Subscribe(filter, from)),
        1 => any::<Index>().prop_map(Action::Unsubscribe),
        3 => Just(Action::Yield),
        3 => Just(Action::Check),
    ]
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn check(index_bytes_max: usize, actions: Vec<Action>) {
    let mut game = Game::new(index_bytes_max);
    let mut subscribers = Vec::new();
    for action in actions.into_iter().chain([Action::Check]) {
        let offsets = usize::try_from(game.end().end_offset + 1).expect("few");
        let offset = |from: Option<Index>| from.map_or(0, |from| from.index(offsets) as u64);
        match action {
            Action::Append(batches) => game.append(batches),
            Action::Flood(player) => {
                let wrong = event(HUNTS[0], player, guess(CLUES[0], "wrong"));
                game.append(vec![vec![wrong; limits::FEED_PLACES_MAX + 1]]);
            }
            Action::AppendLarge => game.append(vec![vec![
                event(HUNTS[0], "ada", position(limits::SHORT_STEP_BYTES_MAX)),
                event(HUNTS[0], "bo", guess(CLUES[1], "wrong")),
            ]]),
            Action::EndByClock => game.disk.stamp_ms = 1_000,
            Action::EvictTail => game.disk.replica.tail().reset(game.end()),
            Action::Read(filter, from) => {
                // The second reader uses what the first has indexed.
                let other = Filter {
                    players: vec!["bo".to_owned()],
                    ..filter.clone()
                };
                for (filter, from_offset) in [(filter, offset(from)), (other, 0)] {
                    let found =
                        read_to(&mut game.reader(&filter, from_offset).await, game.end()).await;
                    assert_eq!(
                        found,
                        game.plain_filter(&filter, from_offset),
                        "I46: a read of {filter:?}"
                    );
                }
            }
            Action::Subscribe(filter, from) => {
                // Subscribers of one filter share their scan.
                for from_offset in [offset(from), offset(from), 0] {
                    subscribers.push(Subscriber::start(&game, filter.clone(), from_offset).await);
                }
            }
            Action::Unsubscribe(_) if subscribers.is_empty() => {}
            Action::Unsubscribe(which) => drop(subscribers.remove(which.index(subscribers.len()))),
            Action::Yield => tokio::task::yield_now().await,
            Action::Check => {
                settle().await;
                for Subscriber {
                    filter,
                    from_offset,
                    received,
                    ..
                } in &subscribers
                {
                    let expected = game.plain_filter(filter, *from_offset);
                    assert_eq!(
                        received.lock().concat(),
                        expected,
                        "I46: a subscriber of {filter:?}"
                    );
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn readers_and_subscribers_get_the_events_of_a_plain_filter(
        index_bytes_max in select(vec![0, 4_000, 16_000, 100_000, usize::MAX]),
        actions in vec(any_action(), 1..50),
    ) {
        crate::server::tests::plant_named_bug();
        check(index_bytes_max, actions);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_wakes_only_for_its_own_events() {
    let mut game = Game::new(0);
    let ada = Subscriber::start(&game, guesses_of("ada"), 0).await;
    for (player, kind) in [
        ("bo", guess("1", "no")),
        ("ada", position(1)),
        ("ada", guess("1", "no")),
        ("cy", guess("1", "no")),
    ] {
        game.append(vec![vec![event("north", player, kind)]]);
        settle().await;
    }
    let counts: Vec<_> = ada.received.lock().iter().map(Vec::len).collect();
    assert_eq!(counts, [0, 1]);
    drop(ada);
    settle().await;
    assert_eq!(
        Arc::strong_count(&game.disk.replica),
        1,
        "the matching task has ended"
    );
}

/// Returns a game in which ada has guessed once, and bo 100 times, both among positions.
fn played(index_bytes_max: usize) -> Game {
    let mut game = Game::new(index_bytes_max);
    for player in ["bo"; 100].into_iter().chain(["ada"]) {
        game.append(vec![vec![
            event("north", "ada", position(1)),
            event("north", player, guess("1", "no")),
        ]]);
    }
    game
}

#[tokio::test(start_paused = true)]
async fn after_one_scan_a_player_reads_no_entry() {
    let game = played(usize::MAX);
    game.disk.replica.tail().reset(game.end());
    assert_eq!(game.read_guesses("bo").await.0, 100);
    assert_eq!(game.read_guesses("ada").await, (1, 0));
    assert_eq!(game.read_guesses("cy").await, (0, 0));

    assert!(game.index_bytes(50) > 0);
    tokio::time::advance(limits::PLAYER_INDEX_UNUSED_MAX).await;
    assert_eq!(game.index_bytes(0), 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_index_keeps_the_newest_guesses_until_retention_outdates_them() {
    let game = played(8_000);
    let recent = game.end().end_offset - 10;
    // A reader of the whole history does not displace them either.
    for _ in 0..2 {
        assert!(game.read_guesses("bo").await.1 > 0);
        assert_eq!(game.read(&guesses_of("bo"), recent).await, (4, 0));
        assert!((6_000..=8_000).contains(&game.index_bytes(0)));
    }
    assert_eq!(game.index_bytes(game.end().next_index), 0);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: scripts/test --ci"]
async fn the_eviction_of_a_chunk_between_others_loses_no_event() {
    crate::server::tests::plant_named_bug();
    let mut game = played(40_000);
    let early = game.end();
    for _ in 0..1_000 {
        let from_offset = game.end().end_offset;
        game.append(vec![vec![event("north", "bo", guess("1", "no"))]]);
        game.read(&guesses_of("bo"), from_offset).await;
        tokio::time::advance(Duration::from_millis(10)).await;
        // The oldest chunks stay in use, so later ones are evicted.
        read_to(&mut game.reader(&guesses_of("bo"), 0).await, early).await;
    }
    let (count, scanned_bytes) = game.read_guesses("bo").await;
    assert!(count == 1_100 && scanned_bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_a_custom_type_passes_only_the_entries_that_have_it() {
    let mut game = Game::new(0);
    for number in 0..100 {
        let kind = if number % 25 == 0 {
            purchase()
        } else {
            position(10_000)
        };
        game.append(vec![vec![event("north", "ada", kind)]]);
    }
    for hunts in [vec![], vec!["north".to_owned()]] {
        let custom_types = ["purchase".to_owned()].into();
        let (count, read_bytes) = game
            .read(
                &Filter {
                    hunts,
                    custom_types,
                    ..Filter::default()
                },
                0,
            )
            .await;
        assert!(
            count == 4 && read_bytes < 10_000,
            "{count} in {read_bytes} bytes"
        );
    }
}

fn positions_of(player: &str) -> Filter {
    Filter {
        types: vec![EventType::Custom],
        ..guesses_of(player)
    }
}

#[tokio::test(start_paused = true)]
async fn positions_displace_the_guesses_only_once_nobody_reads_those() {
    for (pause_seconds, is_kept) in [(59, true), (60, false)] {
        let mut game = played(100_000);
        game.read_guesses("bo").await;
        tokio::time::advance(Duration::from_secs(pause_seconds)).await;
        for _ in 0..200 {
            game.append(vec![vec![event("north", "cy", position(1_000))]]);
        }
        game.read(&positions_of("ada"), 0).await;
        assert_eq!(
            game.read(&positions_of("cy"), game.end().end_offset - 20)
                .await,
            (20, 0)
        );
        assert_eq!(game.read_guesses("ada").await == (1, 0), is_kept);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_the_whole_history_leaves_a_full_index_alone() {
    let game = played(8_000);
    let whole = game.read_guesses("bo").await.1;
    for _ in 0..2 {
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(game.read_guesses("bo").await.1 < whole);
    }
}

/// The streams take turns, and the break is three times as large as the index, which is full.
#[tokio::test(start_paused = true)]
async fn streams_share_their_scan_after_a_break_that_exceeds_the_index() {
    const STREAMS: usize = 32;
    const INDEX_BYTES: usize = 16 * limits::READ_MESSAGE_BYTES_TARGET;
    const POSITION_BYTES: usize = 8_000;
    let mut game = Game::new(INDEX_BYTES);
    let player = |number| format!("p{}", number % STREAMS);
    let positions = 3 * INDEX_BYTES / POSITION_BYTES;
    for number in 0..positions {
        game.append(vec![vec![event(
            "north",
            &player(number),
            position(POSITION_BYTES),
        )]]);
    }
    game.disk.replica.tail().reset(game.end());
    game.read(&positions_of("ada"), 0).await;

    let mut behind = std::collections::VecDeque::new();
    for number in 0..STREAMS {
        let mut reader = game.reader(&positions_of(&player(number)), 0).await;
        reader.subscribe();
        behind.push_back(reader);
    }
    let (mut delivered, mut scanned_bytes) = (0, 0);
    while let Some(mut reader) = behind.pop_front() {
        settle().await;
        let count = |_: u64, _: &CommittedEvent<'_>| {
            delivered += 1;
            Flow::More
        };
        let step = reader.next_chunk(game.end(), Step::Long, count);
        if step.await.expect("readable") {
            scanned_bytes += reader.read_bytes();
        } else {
            behind.push_back(reader);
        }
    }
    assert_eq!(delivered, positions);
    let scans = scanned_bytes / (positions * POSITION_BYTES);
    assert!(scans <= 1, "{scans} scans");
}

#[tokio::test(start_paused = true)]
async fn a_short_list_of_hunts_uses_the_index_of_each() {
    for (excess, is_shared) in [(0, true), (1, false)] {
        let (game, mut filter) = (played(usize::MAX), guesses_of("bo"));
        let others = 1..limits::PLAYER_INDEXES_PER_READER_MAX + excess;
        filter.hunts.extend(others.map(|number| number.to_string()));
        game.read(&filter, 0).await;
        assert_eq!(game.read(&filter, 0).await, (100, 0));
        assert_eq!(game.read_guesses("ada").await == (1, 0), is_shared);
    }
}

#[tokio::test(start_paused = true)]
async fn subscribers_of_one_filter_share_their_scan() {
    let game = played(usize::MAX);
    let filter = Filter {
        players: Vec::new(),
        ..guesses_of("")
    };
    let mut readers = Vec::new();
    for _ in 0..3 {
        let mut reader = game.reader(&filter, 0).await;
        reader.subscribe();
        assert_eq!(read_to(&mut reader, game.end()).await.len(), 101);
        readers.push(reader);
    }
    assert_eq!(readers[2].read_bytes(), 0);
}

/// There are more players than buckets, and more events than one step delivers.
#[tokio::test(start_paused = true)]
async fn a_reader_gets_no_events_of_others_in_its_buckets() {
    let mut game = Game::new(usize::MAX);
    let players: Vec<_> = (0..20_000).map(|number| format!("p{number}")).collect();
    for part in players.chunks(4_000) {
        game.append(vec![
            part.iter()
                .map(|player| event("north", player, position(1)))
                .collect(),
        ]);
    }
    game.read(&positions_of("ada"), 0).await;
    let filter = Filter {
        players: players[19_000..].to_vec(),
        ..positions_of("")
    };
    assert_eq!(game.read(&filter, 0).await, (1_000, 0));
}

/// After a snapshot is installed, the entries before it cannot be matched.
#[tokio::test(start_paused = true)]
async fn entries_that_cannot_be_matched_are_left_to_the_subscribers() {
    let game = Game::new(0);
    let (replica, before) = (&game.disk.replica, game.end());
    let mut subscription = fan_out::Subscription::new(replica.clone(), &guesses_of("ada"));
    replica.tail().reset(AppliedMark {
        next_index: before.next_index + 5,
        ..before
    });
    let woken = tokio::time::timeout(Duration::from_secs(1), subscription.matched());
    woken.await.expect("it wakes");
    assert_eq!(subscription.mark(), game.end());
    assert!(subscription.find(before.next_index).is_none());
}
