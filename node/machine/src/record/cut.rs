//! Shortening oversized records by leaving out the names of unlocked clues.

use bytes::Bytes;

use super::APPLIED;
use super::reader::{RecordRef, read_result, split_digest};
use crate::codec::runs::copy_runs;
use crate::codec::{DecodeError, Put, Reader};
use crate::hunt::without_names;
use crate::limits::RECORD_RESULTS_BYTES_MAX;

/// Copies results. Their effects are written by `put_effects`.
pub(super) fn copy_results<'a, P: Put>(
    results: &'a [u8],
    put_effects: &impl Fn(&'a [u8], &mut P) -> Result<(), DecodeError>,
    out: &mut P,
) -> Result<(), DecodeError> {
    let mut reader = Reader::new(results);
    while !reader.is_empty() {
        let start = reader;
        if reader.u8("result")? == APPLIED {
            out.put_u8(APPLIED);
            copy_runs(&mut reader, put_effects, out)?;
        } else {
            reader = start;
            read_result(&mut reader)?;
            out.put_raw(reader.taken_since(start));
        }
        out.put_varint(reader.varint("repeat")?);
    }
    Ok(())
}

/// Shortens a record that holds too many names of unlocked clues. Releases before 0.3.0 could
/// write such records. Returns `None` when the record is small enough.
pub fn cut_record(record: &[u8]) -> Result<Option<Bytes>, DecodeError> {
    let is_too_long = |bytes: &[u8]| bytes.len() > RECORD_RESULTS_BYTES_MAX;
    if !is_too_long(record) || !is_too_long(RecordRef::decode(record)?.results.reader.rest()) {
        return Ok(None);
    }
    leave_names_out(record).map(|cut| Some(cut.into()))
}

/// Returns a copy of the record in which long lists of unlocked clues are removed.
pub(super) fn leave_names_out(record: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let (body, digest) = split_digest(record)?;
    let results = RecordRef::decode(record)?.results.reader.rest();
    let mut cut = body[..body.len() - results.len()].to_vec();
    let put_effects = |effects: &[u8], cut: &mut Vec<u8>| {
        cut.put_bytes(without_names(effects)?);
        Ok(())
    };
    copy_results(results, &put_effects, &mut cut)?;
    cut.put_raw(&digest.0);
    Ok(cut)
}
