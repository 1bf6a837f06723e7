use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use roaring::RoaringBitmap;

use super::*;

const LEVELS: [u32; 2] = [LEVEL_STREAMS - 1, LEVEL_STREAMS];

/// Returns ascending indexes with repeats, in stretches that are dense or sparse.
fn any_indexes() -> impl Strategy<Value = Vec<u64>> {
    let stretch = prop_oneof![
        8 => vec(0..3_u64, 0..40),
        8 => vec(1..100_000_u64, 0..40),
        2 => vec(1..1_u64 << 40, 0..3),
        1 => vec(1..4_u64, 4_000..6_000),
        1 => (0..70_000_usize).prop_map(|count| vec![1; count]),
    ];
    vec(stretch, 0..12).prop_map(|stretches| {
        let gaps = stretches.into_iter().flatten();
        Vec::from_iter(gaps.scan(0, |index, gap| {
            *index += gap;
            Some(*index)
        }))
    })
}

fn index_of(indexes: &[u64]) -> EntryIndex {
    let mut index = EntryIndex::default();
    indexes.iter().for_each(|it| index.push(*it));
    index
}

fn encoded(index: &EntryIndex, level: u32) -> Vec<u8> {
    let mut out = Vec::new();
    index.put(&mut out, level);
    out
}

/// Encodes indexes in the way of the releases that held bitmaps in memory.
fn bitmaps_of(indexes: &[u64]) -> Vec<u8> {
    let mut blocks = BTreeMap::<u64, RoaringBitmap>::new();
    blocks.insert(
        indexes.first().map_or(0, |it| it >> 16),
        RoaringBitmap::new(),
    );
    for index in indexes {
        let low = u32::try_from(index & 0xffff).unwrap();
        blocks.entry(index >> 16).or_default().insert(low);
    }
    let mut out = Vec::new();
    out.put_list(blocks, |out, (block, mut bitmap)| {
        bitmap.optimize();
        let mut bytes = Vec::new();
        bitmap.serialize_into(&mut bytes).unwrap();
        out.put_varint(block);
        out.put_bytes(&bytes);
    });
    out
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.min(64)))]

    #[test]
    fn an_index_matches_a_sorted_list(
        mut indexes in any_indexes(),
        picks in vec(any::<prop::sample::Index>(), 20),
    ) {
        let index = index_of(&indexes);
        indexes.dedup();
        prop_assert_eq!(index.last(), indexes.last().copied());
        prop_assert!(index.iter_from(0).eq(indexes.iter().copied()));
        let picked = picks.iter().filter_map(|it| indexes.get(it.index(indexes.len() + 1)));
        for near in picked.chain(indexes.iter().rev().take(200)) {
            for first in [near.saturating_sub(1), *near, near + 1] {
                let expected = &indexes[indexes.partition_point(|it| *it < first)..];
                prop_assert!(index.iter_from(first).take(3).eq(expected.iter().copied().take(3)));
            }
        }
    }

    #[test]
    fn a_restored_index_goes_on_like_the_original(
        indexes in any_indexes(),
        cut in any::<prop::sample::Index>(),
    ) {
        let (earlier, later) = indexes.split_at(cut.index(indexes.len() + 1));
        let original = index_of(earlier);
        let whole = index_of(&indexes);
        for level in LEVELS {
            let bytes = encoded(&original, level);
            let mut restored = EntryIndex::read(&mut Reader::new(&bytes), level).unwrap();
            let view = restored.clone();
            later.iter().for_each(|it| restored.push(*it));
            prop_assert!(restored.iter_from(0).eq(whole.iter_from(0)));
            prop_assert_eq!(encoded(&restored, level), encoded(&whole, level));
            prop_assert_eq!(encoded(&view, level), bytes);
        }
    }

    #[test]
    fn earlier_levels_keep_their_bitmaps(indexes in any_indexes()) {
        prop_assert_eq!(encoded(&index_of(&indexes), LEVEL_STREAMS - 1), bitmaps_of(&indexes));
    }

    #[test]
    fn any_bytes_are_refused_or_read(runs in vec(prop_oneof![Just(0xff_u8), 0..2_u8, any::<u8>()], 0..40)) {
        let mut bytes = Vec::new();
        bytes.put_bytes(&runs);
        if let Ok(index) = EntryIndex::read(&mut Reader::new(&bytes), LEVEL_STREAMS) {
            prop_assert!(index.iter_from(0).take(100).is_sorted());
        }
    }
}

#[test]
fn runs_are_encoded_as_documented() {
    let index = index_of(&[5, 9, 10, 11, 20]);
    assert_eq!(encoded(&index, LEVEL_STREAMS), [4, 10, 7, 2, 16]);
}

#[test]
fn consecutive_entries_need_no_allocation() {
    let index = index_of(&Vec::from_iter(0..100_000));
    assert!(matches!(index.0, Form::Inline { .. }));
}

/// Returns the bytes that an index has allocated, without the allocator's rounding.
fn heap_bytes(index: &EntryIndex) -> usize {
    const COUNTS: usize = 16;
    // A node of the map has room for 16 chunks, and is at least half full unless it is the last.
    const NODE: usize = 448;
    match &index.0 {
        Form::Inline { .. } => 0,
        Form::Short(bytes) => COUNTS + bytes.len(),
        Form::Long(chunks) => {
            let sealed: usize = chunks.sealed.values().map(|it| COUNTS + it.len()).sum();
            let open = chunks.open.encoded().len() + 40;
            COUNTS + size_of::<Chunks>() + sealed + chunks.sealed.len().div_ceil(8) * NODE + open
        }
    }
}

#[test]
fn an_entry_takes_at_most_ten_bytes_however_far_it_lies_from_the_last() {
    for gap in [2, 100, 65_536, 1_000_000, 100_000_000] {
        let mut index = EntryIndex::default();
        for count in 1..5_000 {
            index.push(count as u64 * gap);
            assert!(
                heap_bytes(&index) <= 10 * count,
                "{count} entries, {gap} apart"
            );
        }
    }
}
