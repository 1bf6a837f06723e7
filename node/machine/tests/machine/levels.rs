//! Feature levels: until a level is in force, the machine behaves exactly like the releases
//! that predate it. A release refuses a level that it does not support.
//!
//! `tests/data/level-N.logs` was written by the first release that supports level N. A release
//! that introduces a level keeps the old files, and writes its own with `cargo test -p
//! huntlog-machine -- --ignored write_the_fixture`. The tests need the file once the release is in
//! `scripts/releases`.

use huntlog_ids::{NodeId, PartitionId};

use crate::past::{erasure, plays};
use crate::support::{Replica, announce, batch, create, custom, small_definition};
use crate::{forks, groups, keys, model, pools};
use bytes::Bytes;
use huntlog_machine::groups::GroupCommand;
use huntlog_machine::{
    ApplyError, CommandRef, CommandResult, EncodedCommand, EntryRef, FIRST_LEVEL, KeyWindow,
    LATEST_LEVEL, LevelRange, Limits, LogId, Machine, RestoreError, encode_backup_time,
    encode_batch, encode_fork, encode_group_command, encode_partitions, encode_pool_command,
    encode_raise_level, encode_reopen_session, key_session, release_of,
};
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use std::fs;

fn fixture(level: u32) -> String {
    let root = env!("CARGO_MANIFEST_DIR");
    format!("{root}/tests/data/level-{level}.logs")
}

/// Returns the feature level of the last release.
fn released_level() -> u32 {
    let releases = include_str!("../../../../scripts/releases");
    let level = releases.split_whitespace().next_back();
    level.and_then(|it| it.parse().ok()).expect("a level")
}

fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

pub(crate) fn take<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let len = take_number(rest);
    let (taken, after) = rest.split_at(len);
    *rest = after;
    taken
}

pub(crate) fn take_number(rest: &mut &[u8]) -> usize {
    let (number, after) = rest.split_first_chunk::<4>().expect("a number");
    *rest = after;
    u32::from_le_bytes(*number) as usize
}

fn snapshot(machine: &Machine) -> Vec<u8> {
    let mut snapshot = Vec::new();
    let written = machine.view().write_to(&mut snapshot);
    assert_eq!(
        written.expect("a Vec takes all"),
        machine.view().state_hash()
    );
    snapshot
}

fn put_log(out: &mut Vec<u8>, replica: &Replica) {
    out.extend_from_slice(&(replica.log.len() as u32).to_le_bytes());
    for logged in &replica.log {
        put(out, logged.entry.as_deref().unwrap_or_default());
        put(out, &logged.record);
    }
    put(out, &snapshot(&replica.machine));
}

/// Writes random logs of this release, each with its records and its last snapshot.
#[test]
#[ignore = "writes the fixture"]
fn write_the_fixture() {
    let mut runner = TestRunner::deterministic();
    let mut out = Vec::new();
    for partitions in [1, 2].repeat(4) {
        let raised = loop {
            let entries = model::any_entries().new_tree(&mut runner).expect("one");
            let replica = model::run(entries.current());
            let view = replica.machine.view();
            let is_wanted = view.level() == LATEST_LEVEL && view.partition_count() == partitions;
            if replica.log.len() >= 12 && is_wanted {
                break replica;
            }
        };
        let mut replica = raised;
        if partitions == 1 {
            let acts = groups::any_acts().new_tree(&mut runner).expect("one");
            groups::run(&mut replica, out.len() % 2 == 0, &acts.current());
        }
        keys::use_keys(&mut replica, "keyed");
        replica.apply(
            0,
            &[keys::short(keys::OWNER, "short", vec![custom("h", b"x")])],
        );
        replica.apply(0, &[encode_backup_time(partitions == 2)]);
        forks::fork(&mut replica, "parent", 1 << 50);
        replica.open(0, "restored", "nonce");
        replica.append(0, &batch("restored", 1, 1, vec![custom("h", b"x")]));
        pools::use_every_command(&mut replica);
        replica.blank();
        let tick = replica.entry(10_000_000, &[]);
        replica.apply_entry(tick).expect("sound");
        put_log(&mut out, &replica);
    }
    for is_strict in [false, true].repeat(2) {
        let entries = plays::any_latest_entries()
            .new_tree(&mut runner)
            .expect("one");
        let mut definition = plays::definition();
        (
            definition.allow_negative_points,
            definition.clues[4].is_exact,
        ) = (is_strict, is_strict);
        let game = plays::Game::with_limits(model::limits(), LATEST_LEVEL, definition);
        put_log(&mut out, &game.play(&entries.current()).replica);
    }
    for _ in 0..6 {
        let rounds = crate::past::effects::any_rounds()
            .new_tree(&mut runner)
            .expect("one");
        let game = crate::past::effects::check_rounds(model::limits(), rounds.current());
        put_log(&mut out, &game.replica);
    }
    for deletes in [false, true] {
        let entries = erasure::any_entries_with_erasures().new_tree(&mut runner);
        let game = plays::Game::with_limits(model::limits(), LATEST_LEVEL, plays::definition());
        let mut replica = game.play(&entries.expect("one").current()).replica;
        if deletes {
            erasure::delete_all(&mut replica);
        }
        put_log(
            &mut out,
            &erasure::blanked(&replica, |index| index % 2 == 0),
        );
    }
    let (game, _) = crate::past::effects::reassess_many_clues(model::limits());
    put_log(&mut out, &game.replica);
    let replica = crate::past::level_13::log(model::limits());
    put_log(&mut out, &replica);
    fs::write(fixture(LATEST_LEVEL), out).expect("written");
}

/// Encodes the same command with this release.
fn encode_again(command: &CommandRef<'_>) -> EncodedCommand {
    match *command {
        CommandRef::Batch(batch) if batch.session == key_session(keys::OWNER, "short") => {
            keys::short(
                keys::OWNER,
                "short",
                batch.to_owned().expect("sound").events,
            )
        }
        CommandRef::Batch(batch) if batch.session.starts_with("key/") => {
            encode_batch(&batch.to_owned().expect("sound")).with_key(keys::OWNER, KeyWindow::Day)
        }
        CommandRef::Batch(batch) => {
            encode_batch(&batch.to_owned().expect("sound")).with_acks(&batch.acks().expect("sound"))
        }
        CommandRef::Group(bytes) => {
            encode_group_command(&GroupCommand::decode(bytes).expect("sound"))
        }
        CommandRef::OpenSession {
            name,
            nonce,
            epoch,
            fingerprint,
        } => encode_reopen_session(name, nonce, epoch).with_fingerprint(fingerprint),
        CommandRef::Pool(ref command) => encode_pool_command(command),
        CommandRef::Fork(ref fork) => encode_fork(fork),
        CommandRef::BackupTime { is_forgotten } => encode_backup_time(is_forgotten),
        CommandRef::EvictSessions => huntlog_machine::encode_evict_sessions(),
        CommandRef::Partitions { count } => encode_partitions(count),
        CommandRef::RaiseLevel { level, release } => {
            assert_eq!(release_of(level), Some(release));
            encode_raise_level(level)
        }
    }
}

#[test]
fn logs_of_every_level_decide_alike_once_their_hunts_are_deleted_and_blanked() {
    for level in FIRST_LEVEL..=released_level() {
        let bytes = fs::read(fixture(level)).expect("the release that brought it wrote it");
        let (mut rest, mut blanked) = (bytes.as_slice(), 0);
        while !rest.is_empty() {
            let mut replica = Replica::with_limits(model::limits());
            for _ in 0..take_number(&mut rest) {
                match (take(&mut rest), take(&mut rest)) {
                    ([], _) => replica.blank(),
                    (entry, _) => drop(replica.apply_entry(Bytes::copy_from_slice(entry))),
                }
            }
            take(&mut rest);
            erasure::delete_all(&mut replica);
            let copy = erasure::blanked(&replica, |_| true);
            let both = copy.log.iter().zip(&replica.log);
            blanked += both
                .filter(|(ours, theirs)| ours.entry != theirs.entry)
                .count();
        }
        assert!(blanked > 8, "level {level}");
    }
}

#[test]
fn logs_of_every_level_replay_with_their_original_results() {
    for level in FIRST_LEVEL..=released_level() {
        let bytes = fs::read(fixture(level)).expect("the release that brought it wrote it");
        let mut rest = bytes.as_slice();
        let mut logs = 0;
        while !rest.is_empty() {
            let mut machine = Machine::new(PartitionId(0), model::limits());
            for index in 0..take_number(&mut rest) as u64 {
                let entry = Bytes::copy_from_slice(take(&mut rest));
                let record = take(&mut rest);
                let log_id = LogId {
                    term: 1,
                    node_id: NodeId(1),
                    index,
                };
                let applied = match entry.is_empty() {
                    true => machine.apply_blank(log_id),
                    false => machine.apply(log_id, &entry),
                };
                assert_eq!(
                    applied.expect("sound").record,
                    record,
                    "log {logs}, {index}"
                );
                if entry.is_empty() {
                    continue;
                }
                for command in EntryRef::decode(&entry).expect("sound").commands() {
                    // A blanked batch cannot be made from its events alone.
                    if command.bytes()[0] == 12 {
                        continue;
                    }
                    let again = encode_again(&command.decode().expect("sound"));
                    assert_eq!(again.bytes(), command.bytes());
                    assert!(again.level() <= level);
                }
            }
            assert_eq!(machine.view().level(), level);
            let written = take(&mut rest);
            assert!(snapshot(&machine) == written, "log {logs}");
            let restored = Machine::restore(written, model::limits()).expect("sound");
            assert_eq!(restored.view().state_hash(), machine.view().state_hash());
            assert_eq!(restored.view().level(), level);
            logs += 1;
        }
        // Level 6 adds four logs with rulings, 11 two with erasures, and 12 seven with amendments.
        let added = [(6, 4), (11, 2), (12, 7), (13, 1)].into_iter();
        let added = added.filter_map(|(since, count)| (level >= since).then_some(count));
        assert_eq!(logs, 8 + added.sum::<u32>());
    }
}

/// Returns a replica with a hunt, at the first level.
fn replica() -> (Replica, u64) {
    let mut replica = Replica::new();
    let epoch = replica.epoch("s", "nonce");
    let created = vec![create("h", small_definition())];
    replica.append(5, &batch("s", epoch, 1, created));
    (replica, epoch)
}

#[test]
fn a_level_is_raised_once_and_never_lowered() {
    let (mut replica, _) = replica();
    assert_eq!(replica.machine.view().level(), FIRST_LEVEL);
    for level in [LATEST_LEVEL, LATEST_LEVEL, FIRST_LEVEL] {
        let applied = replica.apply(6, &[encode_raise_level(level)]);
        assert!(matches!(
            applied.results[..],
            [CommandResult::Level(LATEST_LEVEL)]
        ));
        assert_eq!(replica.machine.view().level(), LATEST_LEVEL);
    }
    let mut again = Machine::new(PartitionId(0), Limits::default());
    replica.replay_into(&mut again);
    assert_eq!(
        again.view().state_hash(),
        replica.machine.view().state_hash(),
        "I7"
    );
}

#[test]
fn a_command_above_the_active_level_is_not_applied() {
    let (mut replica, epoch) = replica();
    let announced = encode_batch(&batch("s", epoch, 2, vec![announce("h", "a", "left!")]));
    assert_eq!(announced.level(), 2);
    let state = replica.machine.view().state_hash();
    let log_id = replica.next_log_id();
    for commands in [
        &[announced.clone()][..],
        // Raising the level in the same entry does not help: an entry is checked against the
        // level that was in force before it.
        &[encode_raise_level(2), announced.clone()],
    ] {
        let entry = replica.entry(6, commands);
        let error = replica.apply_entry(entry).expect_err("above the level");
        let (need, have) = (2, 1);
        assert_eq!(error, ApplyError::AboveLevel { log_id, need, have });
        assert_eq!(
            replica.machine.view().state_hash(),
            state,
            "nothing was applied"
        );
    }
    replica.apply(6, &[encode_raise_level(2)]);
    replica.apply(6, &[announced]);
    assert_eq!(
        replica
            .machine
            .view()
            .hunt("h")
            .expect("created")
            .revision(),
        2
    );
}

/// Encodes a command that raises the level, as a future release would write it.
fn raise_to(level: u8, release: &str) -> EncodedCommand {
    let mut bytes = vec![3, level, release.len() as u8];
    bytes.extend_from_slice(release.as_bytes());
    EncodedCommand::decode(bytes.into()).expect("every release reads it")
}

#[test]
fn an_unsupported_level_error_names_the_required_release() {
    let (mut replica, _) = replica();
    let state = replica.machine.view().state_hash();
    let entry = replica.entry(6, &[raise_to(99, "7.8.9")]);
    let error = replica.apply_entry(entry).expect_err("not known");
    let told = error.to_string();
    assert!(
        told.contains("level 99") && told.contains("release 7.8.9"),
        "{told}"
    );
    assert!(
        told.contains(&format!("level 1 to {LATEST_LEVEL}")),
        "{told}"
    );
    assert_eq!(
        replica.machine.view().state_hash(),
        state,
        "nothing was applied"
    );

    // If the machine supports only level 1, its error names the first release that supports
    // level 2.
    replica.machine.accept_levels(LevelRange { min: 1, max: 1 });
    let entry = replica.entry(6, &[encode_raise_level(2)]);
    let error = replica.apply_entry(entry).expect_err("not known");
    assert!(error.to_string().contains("release 0.2.0"), "{error}");
}

#[test]
fn snapshots_of_later_releases_are_reported_as_newer() {
    let (mut replica, _) = replica();
    replica.apply(6, &[encode_raise_level(2)]);
    let sound = snapshot(&replica.machine);
    // The byte offsets of the version and the level. A snapshot begins with the magic, the
    // version, the head frame's length and kind, the level, and the release.
    let (version, level) = (15, 18);
    assert_eq!((sound[version], sound[level]), (2, 2));
    let restore = |position: usize, byte: u8| {
        let mut other = sound.clone();
        other[position] = byte;
        Machine::restore(other.as_slice(), Limits::default()).expect_err("another")
    };
    assert!(matches!(
        restore(version, 3),
        RestoreError::VersionUnknown(3)
    ));
    let error = restore(level, 99);
    assert!(
        matches!(&error, RestoreError::LevelUnknown { level: 99, release, .. } if release == "0.2.0"),
        "{error}"
    );
    assert!(matches!(restore(level, 1), RestoreError::Decode(_)));
    assert!(matches!(restore(level + 2, b'9'), RestoreError::Decode(_)));
}

/// Snapshot version 1 stores all limits, and version 2 only the non-default ones. In both
/// versions, a restore checks them against the machine's limits.
#[test]
fn snapshot_limits_match_the_machines_limits() {
    let limits = Limits {
        hunts_max: 7,
        results_per_session: 33,
        ..Limits::default()
    };
    for level in [1, 2] {
        for (theirs, ours) in [
            (limits.clone(), Limits::default()),
            (Limits::default(), limits.clone()),
        ] {
            let mut replica = Replica::with_limits(theirs.clone());
            replica.apply(1, &[encode_raise_level(level)]);
            let epoch = replica.epoch("s", "nonce");
            replica.append(2, &batch("s", epoch, 1, vec![custom("h", b"x")]));
            let snapshot = snapshot(&replica.machine);
            assert_eq!(u32::from(snapshot[15]), level);
            let error = Machine::restore(snapshot.as_slice(), ours.clone()).expect_err("differ");
            assert!(
                matches!(
                    error,
                    RestoreError::LimitsDiffer { number: 7, ours: o, theirs: t }
                        if o == u64::from(ours.results_per_session)
                            && t == u64::from(theirs.results_per_session)
                ),
                "{error}"
            );
            Machine::restore(snapshot.as_slice(), theirs).expect("the same limits");
        }
    }
}

#[test]
fn a_group_that_filters_on_a_ruling_needs_the_level_of_rulings() {
    use huntlog_machine::EventType;
    use huntlog_machine::groups::{GroupChange, OnRejected, Policy};
    for (kind, level) in [(EventType::Custom, 5), (EventType::ClueCredited, 6)] {
        let mut policy = Policy {
            on_rejected: OnRejected::Done,
            ..Policy::default()
        };
        policy.filter.types.push(kind);
        let command = encode_group_command(&GroupCommand {
            group: "g".to_owned(),
            change: GroupChange::Update(policy),
        });
        let decoded =
            EncodedCommand::decode(Bytes::copy_from_slice(command.bytes())).expect("sound");
        assert_eq!((command.level(), decoded.level()), (level, level));
    }
}
