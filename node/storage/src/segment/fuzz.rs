//! Fuzz tests of the segments' decoders. No input causes a panic, or an allocation larger than
//! the input. `PROPTEST_CASES` makes the run longer.

use bytes::Bytes;
use proptest::prelude::*;

use super::batch::{BatchHeader, HEADER_BYTES};
use super::footer::Footer;
use super::frame::{FRAME_HEADER_BYTES, FrameKind, decode_frame};
use super::{Position, Seed};

/// Whether a payload lies within the decoded bytes, so that it was not copied.
fn shares(bytes: &Bytes, payload: &Bytes) -> bool {
    payload.is_empty() || bytes.as_ptr_range().contains(&payload.as_ptr())
}

fn check_frame(bytes: &Bytes, seed: Seed) -> Result<(), TestCaseError> {
    if let Ok((frame, length)) = decode_frame(bytes, seed) {
        prop_assert!((FRAME_HEADER_BYTES..=bytes.len()).contains(&length));
        if let FrameKind::Entry { payload, .. } = &frame.kind {
            prop_assert!(shares(bytes, payload));
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn frame_decoding_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..512)) {
        check_frame(&bytes.into(), Seed::new(&[7; 16], 3))?;
    }

    /// The checksum is valid, so that the test reaches the code behind it.
    #[test]
    fn frame_decoding_never_panics_with_a_valid_checksum(
        mut bytes in prop::collection::vec(any::<u8>(), FRAME_HEADER_BYTES..256),
        length in prop_oneof![Just(None), any::<u32>().prop_map(Some)],
        kind in 0_u8..12,
    ) {
        let seed = Seed::new(&[7; 16], 3);
        let there = u32::try_from(bytes.len() - FRAME_HEADER_BYTES).expect("small");
        bytes[4..8].copy_from_slice(&length.unwrap_or(there).to_le_bytes());
        bytes[8] = kind;
        let checksum = seed.checksum(&[&bytes[4..]]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        check_frame(&bytes.into(), seed)?;
    }

    #[test]
    fn batch_header_decoding_never_panics_on_arbitrary_bytes(
        mut bytes in prop::collection::vec(any::<u8>(), 0..2 * HEADER_BYTES),
        magic in any::<bool>(),
    ) {
        let (seed, position) = (Seed::new(&[7; 16], 3), Position::new(3, 64));
        if magic && bytes.len() >= HEADER_BYTES {
            bytes[..8].copy_from_slice(&super::batch::MAGIC);
            bytes[16..24].copy_from_slice(&position.segment.to_le_bytes());
            bytes[24..32].copy_from_slice(&position.offset.to_le_bytes());
            let checksum = seed.checksum(&[&bytes[..60]]);
            bytes[60..64].copy_from_slice(&checksum.to_le_bytes());
            prop_assert!(BatchHeader::decode(&bytes, seed, position).is_ok());
        } else {
            prop_assert!(BatchHeader::decode(&bytes, seed, position).is_err());
        }
    }

    #[test]
    fn footer_decoding_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..512)) {
        let _ = Footer::decode(&bytes);
    }
}
