//! A hunt between the beginning and the end of an amendment (I36).
//!
//! Usually both are in one entry. Otherwise the hunt is half amended for a while. It then accepts
//! nothing that the amendment could alter, and the public sees a frozen copy.

use xxhash_rust::xxh3::xxh3_64;

use super::{Freeze, Hunt, Position};
use crate::codec::event::{EventRef, KindRef};
use crate::codec::{DecodeError, Put, Reader};
use crate::ruling::encoded;
use crate::{HuntDefinition, RejectReason, RulingKind};

/// An amendment that has begun. The log has its target.
#[derive(Debug, Clone, Copy)]
pub struct Amending {
    /// Tells the amendment's own `DefinitionAmended` from one by hand.
    target_hash: u64,
    /// Whether the hunt is frozen only for the amendment.
    pub has_frozen: bool,
    /// Whether `freeze_at` applies after that freeze.
    is_freeze_ahead: bool,
}

impl Amending {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.put_varint(self.target_hash);
        out.put_flag(self.has_frozen);
        out.put_flag(self.is_freeze_ahead);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "amendment";
        Ok(Self {
            target_hash: reader.varint(what)?,
            has_frozen: reader.flag(what)?,
            is_freeze_ahead: reader.flag(what)?,
        })
    }
}

impl Hunt {
    /// Returns the amendment that has begun and not ended. Such a hunt is frozen.
    #[must_use]
    pub fn amending(&self) -> Option<Amending> {
        self.game.amending
    }

    pub(super) fn begin_amendment(
        &mut self,
        target: &HuntDefinition,
        at: Position,
    ) -> Result<(), RejectReason> {
        if !target.faults().is_empty() {
            return Err(RejectReason::DefinitionInvalid);
        }
        let is_freeze_ahead = matches!(self.game.freeze, Freeze::Ahead)
            || target.freeze_at != self.rules.definition.freeze_at;
        let has_frozen = self.freeze(at).is_ok();
        self.game_mut().amending = Some(Amending {
            target_hash: xxh3_64(&encoded(target)),
            has_frozen,
            is_freeze_ahead,
        });
        Ok(())
    }

    pub(super) fn end_amendment(&mut self) -> Result<(), RejectReason> {
        let ended = self.game_mut().amending.take();
        let ended = ended.ok_or(RejectReason::IllegalTransition)?;
        if ended.has_frozen {
            self.game_mut().freeze = match ended.is_freeze_ahead {
                true => Freeze::Ahead,
                false => Freeze::Thawed,
            };
        }
        Ok(())
    }

    /// Rejects an event that has to wait for the end of an amendment.
    pub(super) fn check_not_amending(&self, event: &EventRef<'_>) -> Result<(), RejectReason> {
        let Some(amending) = self.game.amending else {
            return Ok(());
        };
        let is_allowed = match event.kind {
            KindRef::Announced { .. } => true,
            KindRef::Ruling(ruling) => {
                let ruling = ruling.decode().expect("it was validated when it was read");
                match &ruling.kind {
                    RulingKind::PlayerErased | RulingKind::HuntDeleted => true,
                    RulingKind::AmendmentBegun { .. } => false,
                    RulingKind::DefinitionAmended { definition, .. } => {
                        xxh3_64(&encoded(definition)) == amending.target_hash
                    }
                    _ => ruling.of_amendment,
                }
            }
            _ => false,
        };
        is_allowed
            .then_some(())
            .ok_or(RejectReason::AmendmentUnfinished)
    }
}
