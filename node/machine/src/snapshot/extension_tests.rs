//! Extensions in snapshots: those of frames, and those of the definitions and policies in them.

use std::io::Read as _;

use super::restore::FrameReader;
use super::write::FrameWriter;
use super::{BlankedSnapshot, Frame, RestoreError};
use crate::codec::extension::examples::{LEVEL, OF_DEFINITION, OF_FRAME, OF_POLICY, only};
use crate::codec::extension_tests::{Log, create_group, definition};
use crate::codec::{DecodeError, Put as _};
use crate::{EventKind, Extensions, Limits, Machine, View};

/// Returns a state with one hunt and one group.
fn view(level: u32, of_definition: Extensions, of_policy: Extensions) -> View {
    let mut log = Log::at(level);
    let creation = log.batch(EventKind::HuntCreated(definition(of_definition)));
    log.apply(&creation).unwrap();
    log.apply(&create_group(of_policy)).unwrap();
    log.machine.view().clone()
}

fn plain_view(level: u32) -> View {
    view(level, Extensions::default(), Extensions::default())
}

fn snapshot(view: &View) -> Vec<u8> {
    let mut bytes = Vec::new();
    view.write_to(&mut bytes).unwrap();
    bytes
}

/// Returns a snapshot of `view` in which the frames of one `kind` have `extensions`.
fn extended_snapshot(view: &View, kind: Frame, extensions: &Extensions) -> Vec<u8> {
    let plain = snapshot(view);
    let mut reader = FrameReader::start(&plain[..]).unwrap();
    let mut bytes = Vec::new();
    let mut writer = FrameWriter::start(&mut bytes, reader.version).unwrap();
    loop {
        let frame = reader.next().unwrap();
        let extensions = match frame.kind {
            Frame::End => break,
            found if found == kind => extensions,
            _ => &frame.extensions,
        };
        let put = |out: &mut Vec<u8>| out.put_raw(frame.content);
        writer.extended_frame(frame.kind, extensions, put).unwrap();
    }
    writer.end().unwrap();
    bytes
}

fn restore(snapshot: &[u8]) -> Result<View, DecodeError> {
    match Machine::restore(snapshot, Limits::default()) {
        Ok(machine) => Ok(machine.view().clone()),
        Err(RestoreError::Decode(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

const MISPLACED: DecodeError = DecodeError::Contradiction { what: "extension" };

#[test]
fn a_frame_can_have_an_extension_from_its_level_on() {
    for kind in [Frame::Head, Frame::Hunt, Frame::Session, Frame::Group] {
        let at = |level| extended_snapshot(&plain_view(level), kind, &only(OF_FRAME));
        assert_eq!(restore(&at(LEVEL)).err(), None);
        assert_eq!(restore(&at(LEVEL - 1)).err(), Some(MISPLACED));
    }
}

#[test]
fn a_frame_refuses_the_extension_of_another_kind_of_record() {
    let bytes = extended_snapshot(&plain_view(LEVEL), Frame::Hunt, &only(OF_POLICY));
    let refused = restore(&bytes).err();
    assert!(matches!(
        refused,
        Some(DecodeError::UnknownTag {
            what: "extension",
            ..
        })
    ));
}

#[test]
fn the_frame_with_the_hash_has_no_extensions() {
    let mut bytes = snapshot(&plain_view(LEVEL));
    // The last frame has a length, a kind, and a hash of 16 bytes.
    let end = bytes.split_off(bytes.len() - 18);
    let mut frame = Vec::new();
    only(OF_FRAME).put(&mut frame);
    frame.put_raw(&end[1..]);
    bytes.put_bytes(&frame);
    assert_eq!(restore(&bytes).err(), Some(MISPLACED));
}

#[test]
fn blanking_keeps_the_extensions_of_frames() {
    let view = plain_view(LEVEL);
    let bytes = extended_snapshot(&view, Frame::Hunt, &only(OF_FRAME));
    let mut blanked = Vec::new();
    let mut reader = BlankedSnapshot::new(&bytes[..], view).unwrap();
    reader.read_to_end(&mut blanked).unwrap();
    assert_eq!(blanked, bytes);
}

#[test]
fn a_snapshot_keeps_the_extensions_of_definitions_and_policies() {
    let view = view(LEVEL, only(OF_DEFINITION), only(OF_POLICY));
    let restored = restore(&snapshot(&view)).unwrap();
    let definition = restored.hunt("h").unwrap().definition();
    assert_eq!(definition.extensions, only(OF_DEFINITION));
    assert_eq!(
        restored.group("g").unwrap().policy.extensions,
        only(OF_POLICY)
    );
}

#[test]
fn a_snapshot_of_an_earlier_level_has_no_extended_definition_or_policy() {
    for mut view in [
        view(LEVEL, only(OF_DEFINITION), Extensions::default()),
        view(LEVEL, Extensions::default(), only(OF_POLICY)),
    ] {
        view.level = LEVEL - 1;
        assert_eq!(restore(&snapshot(&view)).err(), Some(MISPLACED));
    }
}
