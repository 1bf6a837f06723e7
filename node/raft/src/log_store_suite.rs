//! openraft's own test suite for log stores, run on this crate's log store with real files, and
//! the tests of what the store refuses.
//!
//! The suite applies entries out of order, which huntlog's state machine refuses. It
//! therefore runs with a minimal state machine that is defined here.

use std::io;
use std::sync::{Arc, Mutex};

use futures::{Stream, TryStreamExt as _};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_storage::{Options, Storage};
use openraft::storage::{
    EntryResponder, RaftLogStorage as _, RaftLogStorageExt as _, RaftSnapshotBuilder,
    RaftStateMachine,
};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, StorageError};
use tempfile::TempDir;

use super::log_store::LogStore;
use super::types::{
    Entry, LogId, Payload, Response, SnapshotMeta, StoredMembership, TypeConfig, Vote, raft_log_id,
};

#[derive(Clone, Default)]
struct Positions(Arc<Mutex<State>>);

#[derive(Clone, Default)]
struct State {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Option<SnapshotMeta>,
}

impl Positions {
    fn meta(&self) -> SnapshotMeta {
        let state = self.0.lock().unwrap();
        SnapshotMeta {
            last_log_id: state.applied,
            last_membership: state.membership.clone(),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Positions {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, ()>> {
        let meta = self.meta();
        self.0.lock().unwrap().snapshot = Some(meta.clone());
        Ok(SnapshotOf::<TypeConfig, ()> { meta, snapshot: () })
    }
}

impl RaftStateMachine<TypeConfig> for Positions {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.meta();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut state = self.0.lock().unwrap();
            state.applied = Some(entry.log_id);
            if let Payload::Membership(membership) = entry.payload {
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            drop(state);
            if let Some(responder) = responder {
                responder.send(Response(None));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, (): ()) -> io::Result<()> {
        let mut state = self.0.lock().unwrap();
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        state.snapshot = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, ()>>> {
        let meta = self.0.lock().unwrap().snapshot.clone();
        Ok(meta.map(|meta| SnapshotOf::<TypeConfig, ()> { meta, snapshot: () }))
    }
}

/// A guard that closes the storage before its directory is removed.
struct Guard {
    storage: Option<Storage>,
    _dir: TempDir,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(storage) = self.storage.take() {
            storage.close().expect("the storage has not failed");
        }
    }
}

struct Files;

impl StoreBuilder<TypeConfig, LogStore, Positions, Guard> for Files {
    async fn build(&self) -> Result<(Guard, LogStore, Positions), StorageError<TypeConfig>> {
        let dir = TempDir::new().expect("a temporary directory");
        let (storage, _) =
            Storage::open(dir.path(), Options::default()).expect("a fresh directory");
        let log_store = LogStore::new(storage.partition(PartitionId(0)));
        let guard = Guard {
            storage: Some(storage),
            _dir: dir,
        };
        Ok((guard, log_store, Positions::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_store_passes_openrafts_suite() {
    Suite::test_all(Files).await.expect("the suite passes");
}

fn id(term: u64, index: u64) -> LogId {
    let node_id = NodeId(1);
    raft_log_id(huntlog_ids::LogId {
        term,
        node_id,
        index,
    })
}

/// Appends an entry for each of `terms`, and returns whether the store took them.
async fn append(store: &mut LogStore, first: u64, terms: &[u64]) -> bool {
    let entries = terms.iter().zip(first..).map(|(term, index)| Entry {
        log_id: id(*term, index),
        payload: Payload::Blank,
    });
    store.blocking_append(Vec::from_iter(entries)).await.is_ok()
}

#[tokio::test]
async fn committed_entries_are_not_truncated() {
    let (guard, mut store, _) = Files.build().await.unwrap();
    let log = guard.storage.as_ref().unwrap().partition(PartitionId(0));
    assert!(append(&mut store, 0, &[1; 4]).await);
    store.save_committed(Some(id(1, 1))).await.unwrap();
    let mut restarted = LogStore::new(log.clone());
    for after in [None, Some(id(1, 0))] {
        assert!(store.truncate_after(after).await.is_err());
        assert!(restarted.truncate_after(after).await.is_err());
    }
    assert_eq!(log.last().unwrap().index, 3);
    store.truncate_after(Some(id(1, 1))).await.unwrap();
    store.purge(id(1, 1)).await.unwrap();
    store.truncate_after(None).await.unwrap();
    assert_eq!(log.last().unwrap().index, 1);
}

#[tokio::test]
async fn the_term_of_the_vote_never_falls() {
    let (guard, mut store, _) = Files.build().await.unwrap();
    store.save_vote(&Vote::new(5, NodeId(1))).await.unwrap();
    store.save_vote(&Vote::new(5, NodeId(2))).await.unwrap();
    assert!(store.save_vote(&Vote::new(4, NodeId(3))).await.is_err());
    let log = guard.storage.as_ref().unwrap().partition(PartitionId(0));
    assert_eq!(log.vote().unwrap().term, 5);
}

#[tokio::test]
async fn no_entry_follows_one_of_a_higher_term() {
    let (_guard, mut store, _) = Files.build().await.unwrap();
    assert!(append(&mut store, 0, &[1, 5]).await);
    assert!(!append(&mut store, 2, &[4]).await);
    assert!(!append(&mut store, 2, &[6, 5]).await);
    assert!(append(&mut store, 2, &[5]).await);

    // Entries that a truncation or a snapshot has replaced no longer count.
    store.truncate_after(Some(id(1, 0))).await.unwrap();
    assert!(append(&mut store, 1, &[2, 7]).await);
    store.purge(id(3, 9)).await.unwrap();
    assert!(!append(&mut store, 10, &[2]).await);
    assert!(append(&mut store, 10, &[3]).await);
}
