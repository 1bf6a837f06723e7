//! The classes by which a full node refuses commands (I54).

use huntlog_machine::Demand::{Essential, Events, Progress, State, Upkeep};
use huntlog_machine::{
    CommandRef, Demand, EncodedCommand, EventKind, LATEST_LEVEL, encode_batch, encode_open_session,
    encode_raise_level,
};

use crate::keys::{OWNER, short};
use crate::support::{Replica, batch, create, custom, event, register, small_definition};

fn replica() -> Replica {
    let mut replica = Replica::new();
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    replica
}

fn demand(replica: &Replica, command: &EncodedCommand) -> Demand {
    let decoded = CommandRef::decode(command.bytes()).expect("sound");
    replica.machine.demand_of(&decoded)
}

#[test]
fn a_batch_has_the_class_of_its_greatest_event() {
    let replica = replica();
    let finished = || event("h", "", EventKind::HuntFinished);
    for (events, class) in [
        (vec![finished()], Essential),
        (vec![custom("h", b"x")], Events),
        (vec![finished(), custom("h", b"x")], Events),
        (vec![custom("h", b"x"), register("h", "ann")], State),
        (vec![finished(), create("i", small_definition())], State),
    ] {
        let command = encode_batch(&batch("s", 1, 1, events));
        assert_eq!(demand(&replica, &command), class);
    }
}

#[test]
fn a_repeat_needs_less_than_the_first_attempt() {
    let mut replica = replica();
    let epoch = replica.epoch("s", "nonce");
    let registration =
        |sequence| encode_batch(&batch("s", epoch, sequence, vec![register("h", "ann")]));
    for (command, first) in [
        (encode_open_session("new", b"nonce"), Upkeep),
        (registration(1), State),
        // The key is state, although the event is not.
        (short(OWNER, "key", vec![custom("h", b"x")]), State),
    ] {
        assert_eq!(demand(&replica, &command), first);
        replica.apply(0, std::slice::from_ref(&command));
        assert_eq!(demand(&replica, &command), Progress);
    }
    assert_eq!(demand(&replica, &registration(2)), State);
}

#[test]
fn the_end_of_a_hunt_gets_room_for_its_key() {
    let finish = short(OWNER, "key", vec![event("h", "", EventKind::HuntFinished)]);
    assert_eq!(demand(&replica(), &finish), Essential);
}

/// A follower that priced a batch higher than its leader could refuse it for ever.
#[test]
fn leader_and_follower_agree_on_which_batches_are_plain() {
    let position = || custom("h", b"x");
    for (command, is_plain) in [
        (encode_batch(&batch("s", 1, 1, vec![position()])), true),
        (short(OWNER, "key", vec![position()]), true),
        (
            short(OWNER, "key", vec![position(), register("h", "ann")]),
            false,
        ),
        (encode_open_session("s", b"nonce"), false),
    ] {
        assert_eq!(command.is_plain(), is_plain);
        let received = CommandRef::decode(command.bytes()).expect("sound");
        assert_eq!(received.is_plain(), is_plain);
    }
}
