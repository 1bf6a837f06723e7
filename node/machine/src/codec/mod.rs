//! The encodings of the log: hand-written, versioned, compact.
//!
//! Numbers are LEB128 varints. Strings and byte strings are length-prefixed. Any input may be
//! damaged, so decoding returns a [`DecodeError`], never panics, and allocates memory only in
//! proportion to the input read.
//!
//! Digests depend on the encoded bytes, so an encoding never changes: a new one gets a new
//! version number, and both stay readable. A new field is an [`extension`].

pub(crate) mod batch;
pub(crate) mod conditions;
pub(crate) mod definition;
pub(crate) mod entry;
pub(crate) mod event;
pub(crate) mod extension;
#[cfg(test)]
pub(crate) mod extension_tests;
pub(crate) mod hunts;
pub(crate) mod metadata;
pub(crate) mod runs;

use thiserror::Error;

use crate::Timestamp;

/// An error in decoding. The entry or record is damaged, or was written by a later
/// release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeError {
    #[error("{what} is truncated")]
    Truncated { what: &'static str },
    #[error("{what} is out of range")]
    OutOfRange { what: &'static str },
    #[error("{what} is not UTF-8")]
    NotUtf8 { what: &'static str },
    #[error("{what} has version {version}, this release reads version {supported}")]
    UnknownVersion {
        what: &'static str,
        version: u8,
        supported: u8,
    },
    #[error("{what} has the unknown tag {tag}")]
    UnknownTag { what: &'static str, tag: u8 },
    #[error("{what} has {bytes} unexpected trailing bytes")]
    Trailing { what: &'static str, bytes: usize },
    #[error("{what} is inconsistent with the other fields")]
    Contradiction { what: &'static str },
}

/// A buffer to which the parts of an encoding are appended.
pub(crate) trait Put {
    fn put_u8(&mut self, value: u8);
    fn put_raw(&mut self, bytes: &[u8]);

    /// Appends the bytes that `make` returns. The caller passes their length, so that an
    /// implementation that only counts bytes can skip `make`.
    fn put_made(&mut self, _len: usize, make: impl FnOnce() -> Vec<u8>) {
        self.put_raw(&make());
    }

    fn put_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.put_u8((value & 0x7f) as u8);
    }

    fn put_len(&mut self, len: usize) {
        self.put_varint(len as u64);
    }

    /// Appends a signed number as a zigzag varint, which is short for small magnitudes.
    fn put_zigzag(&mut self, value: i64) {
        self.put_varint(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_len(bytes.len());
        self.put_raw(bytes);
    }

    fn put_str(&mut self, text: &str) {
        self.put_bytes(text.as_bytes());
    }

    fn put_flag(&mut self, flag: bool) {
        self.put_u8(flag.into());
    }

    /// Appends a flag, and the value if there is one.
    fn put_option<T>(&mut self, value: Option<T>, put: impl FnOnce(&mut Self, T)) {
        self.put_flag(value.is_some());
        if let Some(value) = value {
            put(self, value);
        }
    }

    /// Appends the number of items, then each item.
    fn put_list<I>(&mut self, items: I, mut put: impl FnMut(&mut Self, I::Item))
    where
        I: IntoIterator<IntoIter: ExactSizeIterator>,
    {
        let items = items.into_iter();
        self.put_len(items.len());
        items.for_each(|item| put(self, item));
    }

    fn put_timestamp(&mut self, time: Timestamp) {
        self.put_zigzag(time.seconds);
        self.put_varint(time.nanos.into());
    }
}

impl Put for Vec<u8> {
    fn put_u8(&mut self, value: u8) {
        self.push(value);
    }
    fn put_raw(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A reader that takes the parts of an encoding from the front of a slice.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the bytes taken since this reader was at `start`.
    pub(crate) fn taken_since(&self, start: Self) -> &'a [u8] {
        &start.rest[..start.rest.len() - self.rest.len()]
    }

    #[inline]
    pub(crate) fn raw(&mut self, len: usize, what: &'static str) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(len)
            .ok_or(DecodeError::Truncated { what })?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(
        &mut self,
        what: &'static str,
    ) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(DecodeError::Truncated { what })?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    pub(crate) fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        let (first, rest) = self
            .rest
            .split_first()
            .ok_or(DecodeError::Truncated { what })?;
        self.rest = rest;
        Ok(*first)
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        match *self.rest {
            [low @ ..0x80, ref rest @ ..] => {
                self.rest = rest;
                Ok(low.into())
            }
            _ => self.long_varint(what),
        }
    }

    fn long_varint(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8(what)?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(DecodeError::OutOfRange { what });
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::OutOfRange { what })
    }

    pub(crate) fn varint_u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        u32::try_from(self.varint(what)?).map_err(|_| DecodeError::OutOfRange { what })
    }

    pub(crate) fn zigzag(&mut self, what: &'static str) -> Result<i64, DecodeError> {
        let value = self.varint(what)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// Reads the number of items that follow. Each item takes at least one byte, so a count
    /// larger than the remaining input is refused as damage before any memory is reserved.
    #[inline(always)]
    pub(crate) fn count(&mut self, what: &'static str) -> Result<usize, DecodeError> {
        let count = self.varint(what)?;
        match usize::try_from(count) {
            Ok(count) if count <= self.rest.len() => Ok(count),
            _ => Err(DecodeError::Truncated { what }),
        }
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self, what: &'static str) -> Result<&'a [u8], DecodeError> {
        let len = self.count(what)?;
        self.raw(len, what)
    }

    #[inline(always)]
    pub(crate) fn str(&mut self, what: &'static str) -> Result<&'a str, DecodeError> {
        let bytes = self.bytes(what)?;
        // Most texts are short ids, for which the general check is several times slower.
        if bytes.is_ascii() {
            #[expect(unsafe_code, reason = "the safe conversion of ASCII is not stable")]
            // SAFETY: ASCII is valid UTF-8.
            return Ok(unsafe { std::str::from_utf8_unchecked(bytes) });
        }
        std::str::from_utf8(bytes).map_err(|_| DecodeError::NotUtf8 { what })
    }

    pub(crate) fn string(&mut self, what: &'static str) -> Result<String, DecodeError> {
        self.str(what).map(str::to_owned)
    }

    pub(crate) fn flag(&mut self, what: &'static str) -> Result<bool, DecodeError> {
        match self.u8(what)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(DecodeError::UnknownTag { what, tag }),
        }
    }

    /// Reads a flag, and a value if the flag is set.
    pub(crate) fn option<T>(
        &mut self,
        what: &'static str,
        value: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        self.flag(what)?.then(|| value(self)).transpose()
    }

    /// Reads a list. The vector is not preallocated, because the count may be damaged. It is shrunk
    /// to fit, because a hunt's definition stays in memory.
    pub(crate) fn list<T>(
        &mut self,
        what: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut items = Vec::new();
        for _ in 0..self.count(what)? {
            items.push(item(self)?);
        }
        items.shrink_to_fit();
        Ok(items)
    }

    pub(crate) fn timestamp(&mut self) -> Result<Timestamp, DecodeError> {
        let seconds = self.zigzag("seconds")?;
        let nanos = self.varint_u32("nanoseconds")?;
        if nanos >= 1_000_000_000 {
            return Err(DecodeError::OutOfRange {
                what: "nanoseconds",
            });
        }
        Ok(Timestamp { seconds, nanos })
    }

    /// Refuses leftover bytes.
    pub(crate) fn finish(self, what: &'static str) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::Trailing {
                what,
                bytes: self.rest.len(),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn varints_round_trip(unsigned: u64, signed: i64) {
            let mut bytes = Vec::new();
            bytes.put_varint(unsigned);
            bytes.put_zigzag(signed);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(reader.varint("n"), Ok(unsigned));
            prop_assert_eq!(reader.zigzag("n"), Ok(signed));
            prop_assert_eq!(reader.finish("n"), Ok(()));
        }

        #[test]
        fn a_varint_longer_than_ten_bytes_is_rejected(bytes in proptest::collection::vec(0x80_u8.., 10..20)) {
            prop_assert!(Reader::new(&bytes).varint("n").is_err());
        }
    }

    #[test]
    fn extreme_varints_round_trip() {
        for value in [0, 127, 128, u64::from(u32::MAX), u64::MAX] {
            let mut bytes = Vec::new();
            bytes.put_varint(value);
            assert_eq!(Reader::new(&bytes).varint("n"), Ok(value));
        }
        for value in [0, -1, i64::MIN, i64::MAX] {
            let mut bytes = Vec::new();
            bytes.put_zigzag(value);
            assert_eq!(Reader::new(&bytes).zigzag("n"), Ok(value));
        }
    }
}
