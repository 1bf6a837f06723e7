//! The encoding of groups in snapshots. Digests cover each change in the same encoding.

use std::sync::Arc;

use super::tables::{ListedKeys, ParkedEvents};
use super::{ConsumerGroup, Gap, Key, KeyState, Parked, Policy, Shards};
use crate::codec::{DecodeError, Put, Reader};

impl ConsumerGroup {
    /// Appends everything but the keys and the parked events, which have frames of their own.
    pub(crate) fn put_head(&self, out: &mut Vec<u8>) {
        out.put_str(&self.name);
        self.policy.put(out);
        self.shards.put(out);
        self.put_marks(out);
        if self.has_counts() || !self.shards.stopping.is_empty() {
            self.put_counts(out);
            self.shards.put_stopping(out);
        }
    }

    /// Whether a count of feature level 7 is above 0. Otherwise they are left out, so that the
    /// encoding is that of the levels before.
    fn has_counts(&self) -> bool {
        (self.earlier_gap_offsets, self.rejected_effects) != (0, 0)
    }

    fn put_counts(&self, out: &mut Vec<u8>) {
        out.put_varint(self.earlier_gap_offsets);
        out.put_varint(self.rejected_effects);
    }

    /// Appends the parts that are small enough for the digest to cover after every command.
    pub(super) fn put_progress(&self, out: &mut Vec<u8>) {
        self.put_marks(out);
        out.put_len(self.keys.len());
        out.put_len(self.parked.len());
        if self.has_counts() {
            self.put_counts(out);
        }
    }

    fn put_marks(&self, out: &mut Vec<u8>) {
        out.put_varint(self.incarnation);
        out.put_varint(self.version);
        out.put_option(self.paused.as_deref(), Put::put_str);
        out.put_varint(self.floor);
        out.put_option(self.gap, |out, gap| {
            out.put_varint(gap.from_offset);
            out.put_varint(gap.to_offset);
            out.put_varint(gap.noticed_at_ms);
        });
        out.put_varint(self.last_request);
    }

    pub(crate) fn read_head(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "group";
        let mut group = Self {
            name: reader.str(what)?.into(),
            policy: Arc::new(Policy::read(reader)?),
            shards: Arc::new(Shards::read(reader)?),
            incarnation: reader.varint(what)?,
            version: reader.varint(what)?,
            paused: reader.option(what, |reader| reader.str(what).map(Arc::from))?,
            floor: reader.varint(what)?,
            gap: reader.option(what, |reader| {
                Ok(Gap {
                    from_offset: reader.varint(what)?,
                    to_offset: reader.varint(what)?,
                    noticed_at_ms: reader.varint(what)?,
                })
            })?,
            last_request: reader.varint(what)?,
            earlier_gap_offsets: 0,
            rejected_effects: 0,
            keys: ListedKeys::default(),
            parked: ParkedEvents::default(),
        };
        if !reader.is_empty() {
            group.earlier_gap_offsets = reader.varint(what)?;
            group.rejected_effects = reader.varint(what)?;
        }
        if !reader.is_empty() {
            Arc::make_mut(&mut group.shards).read_stopping(reader)?;
        }
        Ok(group)
    }

    pub(crate) fn put_key(out: &mut Vec<u8>, (key, state): (&Key, &KeyState)) {
        key.put(out);
        state.put(out);
    }

    pub(crate) fn read_key(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let what = "key of a group";
        let key = Key::read(reader)?;
        let state = KeyState {
            next_offset: reader.varint(what)?,
            attempts: reader.varint_u32(what)?,
            retry_at_ms: reader.varint(what)?,
            held: reader.flag(what)?,
            reason: reader.option(what, |reader| reader.str(what).map(Arc::from))?,
        };
        match self.keys.insert(key, state) {
            None => Ok(()),
            Some(_) => Err(DecodeError::Contradiction { what }),
        }
    }

    pub(crate) fn put_parked(out: &mut Vec<u8>, (offset, parked): (u64, &Parked)) {
        out.put_varint(offset);
        parked.put(out);
    }

    pub(crate) fn read_parked(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let what = "parked event";
        let offset = reader.varint(what)?;
        let parked = Parked {
            key: Key::read(reader)?,
            attempts: reader.varint_u32(what)?,
            parked_at_ms: reader.varint(what)?,
            reason: reader.str(what)?.into(),
            replaying: reader.flag(what)?,
        };
        match self.parked.insert(offset, parked) {
            None => Ok(()),
            Some(_) => Err(DecodeError::Contradiction { what }),
        }
    }
}

impl KeyState {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.next_offset);
        out.put_varint(self.attempts.into());
        out.put_varint(self.retry_at_ms);
        out.put_flag(self.held);
        out.put_option(self.reason.as_deref(), Put::put_str);
    }
}

impl Parked {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        self.key.put(out);
        out.put_varint(self.attempts.into());
        out.put_varint(self.parked_at_ms);
        out.put_str(&self.reason);
        out.put_flag(self.replaying);
    }
}
