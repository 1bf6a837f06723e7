//! Small and large batches in turn, on real files: where the file system allows it, the large ones
//! bypass the page cache.

use crate::samples::{append, entry, read_all};
use huntlog_ids::PartitionId;
use huntlog_storage::{LogEntry, Options, Storage};

/// The size of a batch's header and of one frame's.
const HEADERS_BYTES: usize = 64 + 40;

/// Returns entries whose batches are on both sides of a block, of the largest cached batch and of
/// the buffer of direct writes.
fn entries() -> Vec<LogEntry> {
    let edges = [4096, 32 << 10]
        .into_iter()
        .cycle()
        .take(40)
        .chain([2 << 20]);
    let sizes = edges.flat_map(|edge| [edge - 8, 300, edge, edge + 8, edge + 1001, 200]);
    let sizes = sizes.map(|batch_bytes| batch_bytes - HEADERS_BYTES);
    (0..)
        .zip(sizes)
        .map(|(index, bytes)| entry(1, index, bytes))
        .collect()
}

fn options() -> Options {
    Options {
        segment_bytes: 1 << 20,
        // Readers go to the segments as soon as the index has an entry.
        tail_bytes: 0,
        ..Options::default()
    }
}

#[test]
fn a_reader_at_the_end_of_the_log_and_a_restart_find_every_entry() {
    let (dir, entries) = (tempfile::tempdir().unwrap(), entries());
    let storage = Storage::open(dir.path(), options()).unwrap().0;
    let log = storage.partition(PartitionId(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for entry in &entries {
                append(&storage, &log, vec![entry.clone()]);
            }
        });
        while !writer.is_finished() {
            let end = log.durable_index().map_or(0, |index| index + 1);
            let start = end.saturating_sub(4);
            let read = log.read(start..end, usize::MAX).unwrap();
            assert!(
                read == entries[start as usize..end as usize],
                "{start}..{end}"
            );
        }
    });
    storage.close().unwrap();

    let storage = Storage::open(dir.path(), options()).unwrap().0;
    // The page cache could hide what is wrong on the disk.
    #[cfg(target_os = "linux")]
    for segment in std::fs::read_dir(dir.path().join("segments")).unwrap() {
        let file = std::fs::File::open(segment.unwrap().path()).unwrap();
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
    assert!(read_all(&storage.partition(PartitionId(0))) == entries);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs ext4 or XFS in TMPDIR, and Linux 6.1: scripts/test --all disks"]
fn only_large_batches_bypass_the_page_cache() {
    use rustix::io::{ReadWriteFlags, preadv2};

    for (batch_bytes, is_cached) in [(32 << 10, true), ((32 << 10) + 8, false)] {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path(), Options::default()).unwrap().0;
        let log = storage.partition(PartitionId(0));
        append(
            &storage,
            &log,
            vec![entry(1, 0, batch_bytes - HEADERS_BYTES)],
        );
        let mut segments = std::fs::read_dir(dir.path().join("segments")).unwrap();
        let file = std::fs::File::open(segments.next().unwrap().unwrap().path()).unwrap();
        // With this flag, a read fails if it would have to wait for the disk.
        let mut byte = [0];
        let buffers = &mut [std::io::IoSliceMut::new(&mut byte)];
        let read = preadv2(&file, buffers, 16 << 10, ReadWriteFlags::NOWAIT);
        assert_eq!(read.is_ok(), is_cached, "{batch_bytes} bytes");
    }
}
