//! Extensions of commands, definitions and policies, on their way through the log.

use bytes::Bytes;

use super::extension::examples::{LEVEL, OF_COMMAND, OF_DEFINITION, OF_POLICY, only};
use super::{DecodeError, Reader};
use crate::groups::{Ack, GroupChange, GroupCommand, Key, Policy};
use crate::record::changes::{self, Changes};
use crate::{
    AnswerRule, Applied, ApplyError, Batch, Clue, CommandResult, EncodedCommand, EntryBuilder,
    EntryRef, Event, EventKind, Extensions, HuntDefinition, KeyWindow, Limits, LogId, Machine,
    NodeId, PartitionId, Ruling, RulingKind, encode_batch, encode_group_command,
    encode_open_session, encode_raise_level,
};

/// A machine with one open session.
pub(crate) struct Log {
    pub(crate) machine: Machine,
    epoch: u64,
    sequence: u64,
}

impl Log {
    pub(crate) fn at(level: u32) -> Self {
        let mut log = Self {
            machine: Machine::new(PartitionId(0), Limits::default()),
            epoch: 0,
            sequence: 0,
        };
        log.apply(&encode_raise_level(level)).unwrap();
        let opened = log.apply(&encode_open_session("s", b"nonce")).unwrap();
        let CommandResult::SessionOpened { epoch, .. } = opened.results[0] else {
            panic!("{opened:?}");
        };
        log.epoch = epoch;
        log
    }

    pub(crate) fn apply(&mut self, command: &EncodedCommand) -> Result<Applied, ApplyError> {
        let last = self.machine.view().last_applied();
        let log_id = LogId {
            term: 1,
            node_id: NodeId(1),
            index: last.map_or(1, |last| last.index + 1),
        };
        self.machine.apply(log_id, &entry_of(command))
    }

    /// Encodes the session's next batch, with one event of the hunt `h`.
    pub(crate) fn batch(&mut self, kind: EventKind) -> EncodedCommand {
        self.sequence += 1;
        encode_batch(&Batch {
            session: "s".into(),
            epoch: self.epoch,
            sequence: self.sequence,
            expected: Vec::new(),
            events: vec![Event {
                hunt: "h".into(),
                player: String::new(),
                occurred_at: None,
                metadata: Default::default(),
                kind,
            }],
        })
    }
}

fn entry_of(command: &EncodedCommand) -> Bytes {
    let mut builder = EntryBuilder::new(0, None);
    builder.push(command);
    builder.finish()
}

fn command_of(entry: &[u8]) -> (Extensions, Batch) {
    let command = EntryRef::decode(entry).unwrap().commands().next().unwrap();
    let Ok(crate::CommandRef::Batch(batch)) = command.decode() else {
        panic!("not a batch");
    };
    (
        command.extensions().unwrap().to_owned(),
        batch.to_owned().unwrap(),
    )
}

pub(crate) fn definition(extensions: Extensions) -> Box<HuntDefinition> {
    Box::new(HuntDefinition {
        clues: vec![Clue {
            id: "a".into(),
            answer_hashes: vec![[0; 32]],
            ..Clue::default()
        }],
        extensions,
        ..HuntDefinition::default()
    })
}

pub(crate) fn create_group(extensions: Extensions) -> EncodedCommand {
    let policy = Policy {
        extensions,
        ..Policy::default()
    };
    encode_group_command(&GroupCommand {
        group: "g".into(),
        change: GroupChange::Create {
            policy,
            start: None,
        },
    })
}

fn ruling(kind: RulingKind, reason: &str) -> EventKind {
    EventKind::Ruling(Box::new(Ruling {
        reason: reason.into(),
        ..Ruling::new("", kind)
    }))
}

#[test]
fn an_entry_with_an_extension_needs_its_level() {
    let commands: [fn(&mut Log) -> EncodedCommand; 5] = [
        |log| {
            log.batch(EventKind::HuntOpened)
                .with_extension(OF_COMMAND, b"x")
        },
        |_| encode_open_session("t", b"nonce").with_extension(OF_COMMAND, b"x"),
        |log| log.batch(EventKind::HuntCreated(definition(only(OF_DEFINITION)))),
        |log| {
            let replaced = RulingKind::DefinitionReplaced(definition(only(OF_DEFINITION)));
            log.batch(ruling(replaced, ""))
        },
        |_| create_group(only(OF_POLICY)),
    ];
    for make in commands {
        let mut log = Log::at(LEVEL - 1);
        let command = make(&mut log);
        assert_eq!(command.level(), LEVEL);
        let forwarded = EncodedCommand::decode(command.bytes().clone());
        assert_eq!(forwarded.as_ref(), Ok(&command));

        let refused = log.apply(&command).unwrap_err();
        assert!(matches!(
            refused,
            ApplyError::AboveLevel { need: LEVEL, .. }
        ));
        log.apply(&encode_raise_level(LEVEL)).unwrap();
        log.apply(&command).unwrap();
    }
}

#[test]
fn a_record_refuses_the_extension_of_another_kind() {
    let mut log = Log::at(LEVEL);
    let commands = [
        log.batch(EventKind::HuntOpened)
            .with_extension(OF_POLICY, b"x"),
        log.batch(EventKind::HuntCreated(definition(only(OF_COMMAND)))),
        create_group(only(OF_DEFINITION)),
    ];
    for command in commands {
        let refused = EncodedCommand::decode(command.bytes().clone()).unwrap_err();
        assert!(matches!(
            refused,
            DecodeError::UnknownTag {
                what: "extension",
                ..
            }
        ));
    }
}

#[test]
fn a_command_keeps_its_extensions_in_every_form() {
    let batch = Log::at(LEVEL).batch(EventKind::HuntOpened);
    let opening = encode_open_session("s", b"nonce");
    let acks = [Ack {
        group: "g".into(),
        worker: "w".into(),
        key: Key::new("h", ""),
        first_offset: 0,
        last_offset: 0,
        fence: 1,
        replay: false,
    }];
    let check = |plain: &EncodedCommand, form: &dyn Fn(EncodedCommand) -> EncodedCommand| {
        let extended = form(plain.clone().with_extension(OF_COMMAND, b"x"));
        let expected = [&[255, 250, 1, b'x'], &form(plain.clone()).bytes()[..]].concat();
        assert_eq!(extended.bytes(), &expected);
        assert_eq!(extended.level(), LEVEL);
    };
    check(&batch, &|command| command.with_acks(&acks));
    check(&batch, &|command| command.with_key("me", KeyWindow::Day));
    check(&opening, &|command| command.with_fingerprint(7));
}

#[test]
fn a_definition_has_extensions_besides_any_other_fields() {
    for answer_rule in [AnswerRule::default(), AnswerRule::Signs] {
        for newest_field in 0..4 {
            let definition = HuntDefinition {
                answer_rule,
                time_per_solve_ms: (newest_field == 1).into(),
                allow_negative_points: newest_field == 2,
                has_no_clues: newest_field == 3,
                ..*definition(only(OF_DEFINITION))
            };
            let bytes = crate::ruling::encoded(&definition);
            let decoded = super::definition::EncodedDefinition(&bytes).decode();
            assert_eq!(decoded, Ok(definition));
        }
    }
}

#[test]
fn an_amendment_sees_a_changed_extension() {
    let plain = definition(Extensions::default());
    let extended = definition(only(OF_DEFINITION));
    assert_eq!(plain.differences(&extended), ["extensions"]);
}

#[test]
fn the_digest_covers_the_extensions_of_a_policy() {
    let digests = [Extensions::default(), only(OF_POLICY)].map(|extensions| {
        let mut log = Log::at(LEVEL);
        log.apply(&create_group(extensions)).unwrap();
        log.machine.view().digest()
    });
    assert_ne!(digests[0], digests[1]);
}

#[test]
fn an_apply_record_copies_the_extensions_of_a_definition() {
    let mut log = Log::at(LEVEL);
    let created = EventKind::HuntCreated(definition(only(OF_DEFINITION)));
    let command = log.batch(created.clone());
    // A record has copies only if they are a small part of the entry.
    let command = command.with_extension(OF_COMMAND, &[0; 256]);
    let record = log.apply(&command).unwrap().record;
    let mut changes = Changes {
        reader: Reader::new(changes::of_record(&record).unwrap().unwrap()),
        hunt: "h",
        log_index: 0,
        time_ms: 0,
    };
    let copy = changes.next().unwrap().unwrap().event;
    assert_eq!(copy.to_owned().unwrap().kind, created);
}

#[test]
fn blanking_keeps_the_extensions_of_a_command_and_of_a_definition() {
    let replaced = RulingKind::DefinitionReplaced(definition(only(OF_DEFINITION)));
    let mut log = Log::at(LEVEL);
    let creation = log.batch(EventKind::HuntCreated(definition(Extensions::default())));
    log.apply(&creation).unwrap();
    let command = log.batch(ruling(replaced.clone(), "a secret"));
    let command = command.with_extension(OF_COMMAND, b"x");
    let applied = log.apply(&command).unwrap();
    assert_eq!(applied.accepted, 1);

    // A view blanks all texts of a hunt that it does not have.
    let later = Log::at(LEVEL);
    let entry = entry_of(&command);
    let blanked = later.machine.view().blank_entry(&entry, &applied.record);
    let blanked = blanked.unwrap().expect("the reason is blanked");
    let (extensions, batch) = command_of(&blanked);
    assert_eq!(extensions, only(OF_COMMAND));
    assert_eq!(batch.events[0].kind, ruling(replaced, ""));

    let mut replica = Log::at(LEVEL);
    replica.apply(&creation).unwrap();
    replica.machine.apply(applied.log_id, &blanked).unwrap();
    let state_hash = |log: &Log| log.machine.view().state_hash();
    assert_eq!(state_hash(&replica), state_hash(&log));
}
