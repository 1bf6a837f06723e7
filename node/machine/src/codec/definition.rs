//! The encoding of hunt definitions, in the log and in snapshots.

use bytes::Bytes;

use super::extension::{Extensions, Record};
use super::{DecodeError, Put, Reader};
use crate::{
    AnswerRule, Clue, Hint, HuntDefinition, LEVEL_EVENT_LOG, LEVEL_RANKS, LEVEL_RULINGS, Lockout,
    RequiredCount, Treasure,
};

/// The mark before the fields of feature level 6, and again before those of level 8. A third one
/// stands for `has_no_clues`. It stands where a rule of answers can, and is the number of none.
const LATER_FIELDS: u8 = 0;

/// A definition, not yet decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodedDefinition<'a>(pub(crate) &'a [u8]);

impl EncodedDefinition<'_> {
    pub fn decode(&self) -> Result<HuntDefinition, DecodeError> {
        let mut reader = Reader::new(self.0);
        let mut definition = HuntDefinition {
            title: reader.string("title")?,
            clues: reader.list("clues", read_clue)?,
            treasures: reader.list("treasures", read_treasure)?,
            starts_at: reader.option("time", Reader::timestamp)?,
            ends_at: reader.option("time", Reader::timestamp)?,
            max_players: reader.varint_u32("most players")?,
            ..HuntDefinition::default()
        };
        if reader.rest().first() == Some(&LATER_FIELDS) {
            read_later_fields(&mut reader, &mut definition)?;
        }
        definition.extensions = Extensions::read(&mut reader, Record::Definition)?;
        definition.answer_rule = read_answer_rule(&mut reader)?;
        reader.finish("definition")?;
        Ok(definition)
    }
}

pub(crate) fn put_definition(out: &mut Vec<u8>, definition: &HuntDefinition) {
    out.put_str(&definition.title);
    out.put_len(definition.clues.len());
    for clue in &definition.clues {
        put_clue(out, clue);
    }
    out.put_len(definition.treasures.len());
    for treasure in &definition.treasures {
        out.put_str(&treasure.id);
        out.put_str(&treasure.title);
        out.put_varint(treasure.limit.into());
        out.put_varint(treasure.points.into());
        put_strings(out, &treasure.requires);
    }
    for time in [definition.starts_at, definition.ends_at] {
        out.put_u8(time.is_some().into());
        if let Some(time) = time {
            out.put_timestamp(time);
        }
    }
    out.put_varint(definition.max_players.into());
    if definition.level_of_fields() >= LEVEL_RULINGS {
        put_later_fields(out, definition);
    }
    definition.extensions.put(out);
    // The default rule is omitted, so that the encoding matches that of releases with only one
    // rule.
    if definition.answer_rule != AnswerRule::default() {
        out.put_varint(definition.answer_rule.number().into());
    }
}

fn put_later_fields(out: &mut Vec<u8>, definition: &HuntDefinition) {
    out.put_u8(LATER_FIELDS);
    out.put_option(definition.freeze_at, Put::put_timestamp);
    out.put_varint(definition.time_per_solve_ms);
    for clue in &definition.clues {
        out.put_option(clue.lockout, |out, lockout| {
            out.put_varint(lockout.after.into());
            out.put_varint(lockout.initial_ms);
            out.put_varint(lockout.factor.into());
            out.put_varint(lockout.max_ms);
        });
        out.put_option(clue.unlock_after_ms, Put::put_varint);
        out.put_option(clue.requires_count.as_ref(), |out, required| {
            out.put_varint(required.count.into());
            put_strings(out, &required.of);
        });
    }
    if definition.level_of_fields() >= LEVEL_RANKS {
        out.put_u8(LATER_FIELDS);
        out.put_flag(definition.allow_negative_points);
        for clue in &definition.clues {
            out.put_flag(clue.is_exact);
        }
    }
    if definition.has_no_clues {
        out.put_u8(LATER_FIELDS);
    }
}

fn read_later_fields(
    reader: &mut Reader<'_>,
    definition: &mut HuntDefinition,
) -> Result<(), DecodeError> {
    let what = "later fields of a definition";
    reader.u8(what)?;
    definition.freeze_at = reader.option(what, Reader::timestamp)?;
    definition.time_per_solve_ms = reader.varint(what)?;
    for clue in &mut definition.clues {
        clue.lockout = reader.option(what, |r| {
            Ok(Lockout {
                after: r.varint_u32(what)?,
                initial_ms: r.varint(what)?,
                factor: r.varint_u32(what)?,
                max_ms: r.varint(what)?,
            })
        })?;
        clue.unlock_after_ms = reader.option(what, |r| r.varint(what))?;
        clue.requires_count = reader.option(what, |r| {
            Ok(RequiredCount {
                count: r.varint_u32(what)?,
                of: r.list(what, |r| r.string(what))?,
            })
        })?;
    }
    let mut level = LEVEL_RULINGS;
    if reader.rest().first() == Some(&LATER_FIELDS) {
        reader.u8(what)?;
        level = LEVEL_RANKS;
        definition.allow_negative_points = reader.flag(what)?;
        for clue in &mut definition.clues {
            clue.is_exact = reader.flag(what)?;
        }
    }
    if reader.rest().first() == Some(&LATER_FIELDS) {
        reader.u8(what)?;
        (level, definition.has_no_clues) = (LEVEL_EVENT_LOG, true);
    }
    // Later fields that all have their defaults are refused, so that each definition has only one encoding.
    match definition.level_of_fields() == level {
        true => Ok(()),
        false => Err(DecodeError::Contradiction { what }),
    }
}

fn read_answer_rule(reader: &mut Reader<'_>) -> Result<AnswerRule, DecodeError> {
    if reader.is_empty() {
        return Ok(AnswerRule::default());
    }
    let what = "rule of answers";
    AnswerRule::from_number(reader.varint_u32(what)?)
        .filter(|rule| *rule != AnswerRule::default())
        .ok_or(DecodeError::OutOfRange { what })
}

fn put_clue(out: &mut Vec<u8>, clue: &Clue) {
    out.put_str(&clue.id);
    out.put_str(&clue.title);
    put_strings(out, &clue.requires);
    out.put_varint(clue.points.into());
    out.put_bytes(&clue.answer_salt);
    out.put_len(clue.answer_hashes.len());
    for hash in &clue.answer_hashes {
        out.put_raw(hash);
    }
    out.put_varint(clue.max_attempts.into());
    out.put_len(clue.hints.len());
    for hint in &clue.hints {
        out.put_str(&hint.id);
        out.put_varint(hint.cost.into());
    }
}

fn put_strings(out: &mut Vec<u8>, strings: &[String]) {
    out.put_len(strings.len());
    for string in strings {
        out.put_str(string);
    }
}

fn read_clue(reader: &mut Reader<'_>) -> Result<Clue, DecodeError> {
    Ok(Clue {
        id: reader.string("clue")?,
        title: reader.string("title")?,
        requires: reader.list("requirements", |r| r.string("clue"))?,
        points: reader.varint_u32("points")?,
        answer_salt: Bytes::copy_from_slice(reader.bytes("answer salt")?),
        answer_hashes: reader.list("answer hashes", |r| r.array("answer hash"))?,
        max_attempts: reader.varint_u32("most attempts")?,
        hints: reader.list("hints", |r| {
            Ok(Hint {
                id: r.string("hint")?,
                cost: r.varint_u32("cost")?,
            })
        })?,
        ..Clue::default()
    })
}

fn read_treasure(reader: &mut Reader<'_>) -> Result<Treasure, DecodeError> {
    Ok(Treasure {
        id: reader.string("treasure")?,
        title: reader.string("title")?,
        limit: reader.varint_u32("limit")?,
        points: reader.varint_u32("points")?,
        requires: reader.list("requirements", |r| r.string("clue"))?,
    })
}
