//! The memory that reads leave in the index's cache. This test has a binary of its own, because it
//! counts all allocations of the process.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use huntlog_storage::{Identity, LogEntry, LogId, NodeId, Options, PartitionId, Storage};

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "an allocator has no safe interface")]
// SAFETY: every call goes to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller has the same obligations.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller has the same obligations.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[test]
fn a_sparse_read_stays_near_the_size_of_the_cache() {
    const CACHE_BYTES: usize = 8 << 20;
    let options = || Options {
        index_cache_bytes: CACHE_BYTES as u64,
        data_version_max: 12,
        ..Options::default()
    };
    // Small records are in blocks, and large ones have their own keys. Both fill the cache four times.
    for (record_bytes, stride) in [(52, 400), (3_000, 7)] {
        let entries = (4 * CACHE_BYTES / record_bytes) as u64;
        let record = Bytes::from(vec![1; record_bytes]);
        let dir = tempfile::tempdir().unwrap();
        let (storage, _) = Storage::open_stepped(dir.path(), options()).unwrap();
        let identity = Identity {
            cluster_id: "c-1".to_owned(),
            cluster_name: "spring".to_owned(),
            node_id: NodeId(1),
            node_uuid: "0190-1".to_owned(),
            members: Bytes::new(),
        };
        storage.save_identity(&identity).unwrap();
        storage.raise_data_version(12, "0.12.0").unwrap();
        let log = storage.partition(PartitionId(0));
        // A partition without entries would forget its records.
        let id = LogId {
            term: 1,
            node_id: NodeId(1),
            index: 0,
        };
        let payload = Bytes::new();
        log.append(vec![LogEntry { id, payload }], Box::new(drop));
        for first in (0..entries).step_by(1_024) {
            let records = (first..first + 1_024).map(|index| (index, record.clone()));
            log.put_records(records.collect()).unwrap();
            storage.step();
        }
        storage.close().unwrap();

        let (storage, _) = Storage::open_stepped(dir.path(), options()).unwrap();
        let log = storage.partition(PartitionId(0));
        // sled frees the pages of the closed database only during later operations.
        (0..20_000).for_each(|_| drop(log.record(0)));
        let before = ALLOCATED.load(Ordering::Relaxed);
        for index in (0..entries).step_by(stride) {
            assert_eq!(log.record(index).unwrap().as_ref(), Some(&record));
        }
        // Some of those pages can be freed later still, so the lower bound cannot rest on `before`.
        let after = ALLOCATED.load(Ordering::Relaxed);
        assert!(
            (CACHE_BYTES / 2..before + 2 * CACHE_BYTES).contains(&after),
            "{before} and then {after} bytes for records of {record_bytes}"
        );
    }
}
