//! The fields that feature levels 6 and 8 append to the frames of hunts and players.
//!
//! A frozen hunt is written twice: first the public's copy, then the hunt itself.

use std::sync::Arc;

use crate::codec::{DecodeError, Put, Reader};
use crate::hunt::{
    Allowance, Freeze, Frozen, Gains, Hunt, LastSolve, LogOrder, Player, Ranks, Solve,
};

const AHEAD: u8 = 0;
const FROZEN: u8 = 1;
const THAWED: u8 = 2;
const COPY: u8 = 3;

/// Appends the rest of a hunt. `copy` is given if the hunt is a frozen copy.
pub(super) fn put_hunt(out: &mut Vec<u8>, hunt: &Hunt, copy: Option<&Frozen>) {
    out.put_varint(hunt.state_revision);
    out.put_option(hunt.schedule.started_ms, Put::put_varint);
    out.put_len(hunt.schedule.timed_released);
    out.put_list(hunt.schedule.released.iter().copied(), Put::put_varint);
    out.put_list(hunt.game.amended.iter().copied(), Put::put_varint);
    match (copy, &hunt.game.freeze) {
        (Some(copy), _) => {
            out.put_u8(COPY);
            out.put_varint(copy.end_offset);
            out.put_varint(copy.time_ms);
        }
        (None, Freeze::Ahead) => out.put_u8(AHEAD),
        (None, Freeze::Frozen(_)) => out.put_u8(FROZEN),
        (None, Freeze::Thawed) => out.put_u8(THAWED),
    }
}

/// Reads the rest of a hunt, which `copy` may have preceded. If the hunt is itself a frozen copy,
/// returns the offset and the time of the freeze.
pub(super) fn read_hunt(
    reader: &mut Reader<'_>,
    hunt: &mut Hunt,
    copy: Option<Frozen>,
) -> Result<Option<(u64, u64)>, DecodeError> {
    let what = "hunt";
    hunt.state_revision = reader.varint(what)?;
    hunt.schedule.started_ms = reader.option(what, |reader| reader.varint(what))?;
    hunt.schedule.timed_released = index(reader, what, hunt.rules.timed().len() + 1)?;
    hunt.schedule.released = reader.list(what, |reader| reader.varint(what))?;
    hunt.game_mut().amended = reader.list(what, |reader| reader.varint(what))?;
    let tag = reader.u8("freeze")?;
    hunt.game_mut().freeze = match (tag, copy) {
        (AHEAD, None) => Freeze::Ahead,
        (THAWED | COPY, None) => Freeze::Thawed,
        (FROZEN, Some(copy)) if copy.hunt.id == hunt.id => Freeze::Frozen(Arc::new(copy)),
        _ => return Err(DecodeError::Contradiction { what: "freeze" }),
    };
    (tag == COPY)
        .then(|| Ok((reader.varint(what)?, reader.varint(what)?)))
        .transpose()
}

pub(super) fn put_player(out: &mut Vec<u8>, player: &Player) {
    out.put_flag(player.hidden);
    out.put_varint(player.early_by_ms);
    out.put_list(player.positions.iter(), |out, solve| {
        put_solve_time(out, solve.at);
        out.put_varint(solve.rejected_position.into());
        out.put_varint(solve.points.into());
    });
    out.put_list(&player.allowances, |out, (clue, allowance)| {
        out.put_len(*clue);
        out.put_varint(allowance.extra.into());
        out.put_varint(allowance.locked_until_ms);
    });
}

pub(super) fn read_player(
    reader: &mut Reader<'_>,
    player: &mut Player,
    clues: usize,
) -> Result<(), DecodeError> {
    let what = "player";
    player.hidden = reader.flag(what)?;
    player.early_by_ms = reader.varint(what)?;
    *Arc::make_mut(&mut player.positions) = reader.list(what, |reader| {
        Ok(Solve {
            at: read_solve_time(reader)?,
            rejected_position: reader.varint_u32(what)?,
            points: reader.varint_u32(what)?,
        })
    })?;
    player.allowances = reader.list(what, |reader| {
        let clue = index(reader, what, clues)?;
        Ok((
            clue,
            Allowance {
                extra: reader.varint_u32(what)?,
                locked_until_ms: reader.varint(what)?,
            },
        ))
    })?;
    match player.positions.len() <= player.solved.len() {
        true => Ok(()),
        false => Err(DecodeError::Contradiction { what }),
    }
}

/// Appends the fields of a hunt from feature level 8 on.
pub(super) fn put_ranks(out: &mut Vec<u8>, hunt: &Hunt) {
    out.put_option(hunt.game.ranks.as_ref(), |out, ranks| {
        let all = ranks.clues.iter().chain(&ranks.treasures);
        for &rank in all.chain([&ranks.finishers]) {
            out.put_varint(rank.into());
        }
    });
}

pub(super) fn read_ranks(reader: &mut Reader<'_>, hunt: &mut Hunt) -> Result<(), DecodeError> {
    hunt.game_mut().ranks = reader.option("ranks", |reader| {
        let mut ranks = Ranks::new(&hunt.rules);
        let all = ranks.clues.iter_mut().chain(ranks.treasures.iter_mut());
        for rank in all.chain([&mut ranks.finishers]) {
            *rank = reader.varint_u32("rank")?;
        }
        Ok(ranks)
    })?;
    Ok(())
}

/// Appends the fields of a player from feature level 8 on: negative points, and the gains.
pub(super) fn put_score(out: &mut Vec<u8>, player: &Player) {
    let put_order = |out: &mut Vec<u8>, order: LogOrder| {
        out.put_varint(order.offset);
        out.put_varint(order.rejected_position().into());
    };
    out.put_zigzag(player.signed_points().min(0));
    if let Some(gains) = &player.gains {
        out.put_list(&gains.claims, |out, &(treasure, claim)| {
            out.put_len(treasure);
            put_order(out, claim);
        });
        out.put_option(gains.raise, put_order);
        out.put_zigzag(gains.adjusted);
    }
}

pub(super) fn read_score(
    reader: &mut Reader<'_>,
    player: &mut Player,
    hunt: &Hunt,
) -> Result<(), DecodeError> {
    let what = "score";
    let read_order = |reader: &mut Reader<'_>| {
        Ok(LogOrder::new(
            reader.varint(what)?,
            reader.varint_u32(what)?,
        ))
    };
    match reader.zigzag(what)? {
        0 => {}
        negative @ ..0 if player.points == 0 && hunt.rules.definition.allow_negative_points => {
            player.points = negative.into();
        }
        _ => return Err(DecodeError::Contradiction { what }),
    }
    if hunt.game.ranks.is_some() {
        player.gains = Some(Gains {
            claims: reader.list(what, |reader| {
                Ok((
                    index(reader, what, hunt.game.winners.len())?,
                    read_order(reader)?,
                ))
            })?,
            raise: reader.option(what, read_order)?,
            adjusted: reader.zigzag(what)?,
        });
    }
    Ok(())
}

pub(super) fn put_solve_time(out: &mut Vec<u8>, solve: LastSolve) {
    out.put_varint(solve.offset);
    out.put_varint(solve.time_ms);
    out.put_option(solve.occurred_at, Put::put_timestamp);
}

pub(super) fn read_solve_time(reader: &mut Reader<'_>) -> Result<LastSolve, DecodeError> {
    Ok(LastSolve {
        offset: reader.varint("offset")?,
        time_ms: reader.varint("time")?,
        occurred_at: reader.option("flag", Reader::timestamp)?,
    })
}

/// Reads an index into a list of `len` items.
pub(super) fn index(
    reader: &mut Reader<'_>,
    what: &'static str,
    len: usize,
) -> Result<usize, DecodeError> {
    usize::try_from(reader.varint(what)?)
        .ok()
        .filter(|&index| index < len)
        .ok_or(DecodeError::OutOfRange { what })
}
