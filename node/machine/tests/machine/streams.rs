//! Hunts without clues, of which a partition holds millions.

use huntlog_machine::{
    Event, EventKind, HuntDefinition, LATEST_LEVEL, Limits, Machine, Ruling, RulingKind,
    encode_raise_level,
};

use crate::support::{Replica, batch, create, event, register};

/// A replica with one session.
struct Streams {
    replica: Replica,
    epoch: u64,
    sequence: u64,
}

impl Streams {
    fn at(level: u32) -> Self {
        let mut replica = Replica::new();
        replica.apply(1, &[encode_raise_level(level)]);
        let epoch = replica.epoch("s", "nonce");
        Self {
            replica,
            epoch,
            sequence: 0,
        }
    }

    fn append(&mut self, events: Vec<Event>) {
        self.sequence += 1;
        let batch = batch("s", self.epoch, self.sequence, events);
        self.replica.append(1, &batch);
    }

    fn restored(&self) -> Machine {
        let mut snapshot = Vec::new();
        let written = self.replica.machine.view().write_to(&mut snapshot);
        written.expect("a Vec takes all");
        Machine::restore(snapshot.as_slice(), Limits::default()).expect("it is sound")
    }
}

fn titled(title: &str) -> HuntDefinition {
    HuntDefinition {
        title: title.into(),
        has_no_clues: true,
        ..HuntDefinition::default()
    }
}

fn ruling(hunt: &str, player: &str, kind: RulingKind) -> Event {
    event(
        hunt,
        player,
        EventKind::Ruling(Box::new(Ruling::new("", kind))),
    )
}

#[test]
fn the_higher_limit_on_hunts_holds_from_level_14() {
    let mut streams = Streams::at(13);
    for first in (0..100_100).step_by(1_001) {
        let numbers = first..first + 1_001;
        streams.append(
            numbers
                .map(|it| create(&format!("h{it}"), titled("")))
                .collect(),
        );
    }
    assert_eq!(streams.replica.machine.view().hunt_count(), 100_000);
    streams.replica.apply(1, &[encode_raise_level(14)]);
    streams.append(vec![create("more", titled(""))]);
    assert_eq!(streams.replica.machine.view().hunt_count(), 100_001);
}

#[test]
fn a_change_of_one_stream_shows_in_no_other() {
    let mut streams = Streams::at(LATEST_LEVEL);
    let ids = ["erased", "played", "plain", "replaced"];
    streams.append(ids.map(|id| create(id, titled(id))).into());
    let replacement = HuntDefinition {
        max_players: 3,
        ..titled("new")
    };
    streams.append(vec![
        ruling("erased", "ada", RulingKind::PlayerErased),
        event("played", "", EventKind::HuntStarted),
        register("played", "ada"),
        ruling(
            "replaced",
            "",
            RulingKind::DefinitionReplaced(replacement.clone().into()),
        ),
    ]);
    for machine in [&streams.replica.machine, &streams.restored()] {
        for id in ids {
            let hunt = machine.view().hunt(id).expect("it exists");
            assert_eq!(hunt.is_erased("ada"), id == "erased");
            assert_eq!(hunt.player("ada").is_some(), id == "played");
            match id {
                "replaced" => assert_eq!(hunt.definition(), replacement),
                _ => assert_eq!(hunt.definition(), titled(id)),
            }
        }
    }
}

#[test]
fn the_count_of_players_follows_the_largest_hunt() {
    let mut streams = Streams::at(LATEST_LEVEL);
    for (hunt, players) in [("large", 3), ("small", 2), ("twin", 3)] {
        let mut events = vec![
            create(hunt, titled("")),
            event(hunt, "", EventKind::HuntStarted),
        ];
        events.extend((0..players).map(|it| register(hunt, &format!("p{it}"))));
        streams.append(events);
    }
    for (deleted, most) in [("large", 3), ("twin", 2), ("small", 0)] {
        streams.append(vec![
            event(deleted, "", EventKind::HuntFinished),
            ruling(deleted, "", RulingKind::HuntDeleted),
        ]);
        assert_eq!(streams.replica.machine.counters().hunt_players, most);
        assert_eq!(streams.restored().counters().hunt_players, most);
    }
}
