//! Snapshots as openraft handles them: always files, never bytes in memory.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use huntlog_ids::PartitionId;
use huntlog_machine::{FIRST_LEVEL, release_of};
use huntlog_proto::peer;
use huntlog_storage::{
    LogEntry, RawSnapshot, ReceivedSnapshot, SnapshotError, SnapshotInfo, SnapshotReader,
    SnapshotReceiver, SnapshotStore, Storage,
};
use prost::Message as _;
use tonic::Status;

use super::entry::{EntryFormatError, membership_in};
use super::peer_wire::{snapshot_meta_from_proto, snapshot_meta_to_proto};
use super::types::{SnapshotMeta, StoredMembership, TypeConfig, raft_log_id};
use crate::blocking::DropAside;

/// A snapshot: its description, and the file that holds it.
pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

pub(crate) struct SnapshotFile {
    store: SnapshotStore,
    state: State,
}

enum State {
    /// A file in this node's catalogue of stored snapshots.
    Kept(SnapshotInfo),
    /// A file received from a peer. It enters the catalogue only when it is installed:
    /// until then the log may hold entries that contradict it.
    Received(DropAside<ReceivedSnapshot>),
}

impl SnapshotFile {
    pub(super) fn from_store(store: SnapshotStore, info: SnapshotInfo) -> Self {
        Self {
            store,
            state: State::Kept(info),
        }
    }

    /// Returns the file's place in the catalogue; `None` for a received file.
    pub(super) fn info(&self) -> Option<&SnapshotInfo> {
        match &self.state {
            State::Kept(info) => Some(info),
            State::Received(_) => None,
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        match &self.state {
            State::Kept(info) => info.size_bytes,
            State::Received(received) => received.size_bytes(),
        }
    }

    /// Returns a received snapshot's feature level, so that the caller can check that it is
    /// supported. For a snapshot that this node already stores, returns the first level, which
    /// always passes.
    pub(super) fn level(&self) -> io::Result<SnapshotLevel> {
        match &self.state {
            State::Kept(_) => Ok(SnapshotLevel::first()),
            State::Received(received) => SnapshotLevel::of(received.meta()),
        }
    }

    /// Opens the snapshot's state for reading. For a received file, first marks the data
    /// directory with the file's feature level, and then adds the file to the catalogue.
    /// Blocks.
    pub(super) fn open(self, storage: &Storage) -> io::Result<SnapshotReader> {
        let opened = match self.state {
            State::Kept(info) => self.store.open(&info),
            State::Received(received) => {
                let SnapshotLevel { level, release } = SnapshotLevel::of(received.meta())?;
                storage
                    .raise_data_version(level, &release)
                    .map_err(io::Error::other)?;
                received.into_inner().publish()
            }
        };
        opened.map_err(io::Error::other)
    }
}

/// Encodes the description that is stored beside the machine's state: openraft's metadata, the
/// feature level, and the first release that supports that level.
pub(super) fn encode_meta(meta: &SnapshotMeta, level: u32) -> Bytes {
    let mut message = snapshot_meta_to_proto(meta);
    if level > FIRST_LEVEL {
        message.feature_level = level;
        message.feature_release = release_of(level).unwrap_or_default().to_owned();
    }
    message.encode_to_vec().into()
}

pub(super) fn decode_meta(bytes: &Bytes) -> io::Result<SnapshotMeta> {
    snapshot_meta_from_proto(decode_description(bytes)?).map_err(|error| invalid_meta(&error))
}

/// A snapshot's metadata, for building a snapshot while Raft is not running.
#[derive(Debug, Clone, Default)]
pub struct SnapshotDescription(SnapshotMeta);

impl SnapshotDescription {
    /// Returns the members at the end of the state.
    pub fn members(&self) -> crate::Members {
        crate::Members::new(&self.0.last_membership)
    }

    pub fn decode(stored: &Bytes) -> io::Result<Self> {
        decode_meta(stored).map(Self)
    }

    /// Returns the description of a restored state at `last`, which has no membership.
    pub fn without_members(last: huntlog_ids::LogId) -> Self {
        Self(SnapshotMeta {
            last_log_id: Some(raft_log_id(last)),
            ..SnapshotMeta::default()
        })
    }

    /// Advances the description to the state after `entry`.
    pub fn advance(&mut self, entry: &LogEntry) -> Result<(), EntryFormatError> {
        let log_id = raft_log_id(entry.id);
        if let Some(membership) = membership_in(&entry.payload)? {
            self.0.last_membership = StoredMembership::new(Some(log_id), membership);
        }
        self.0.last_log_id = Some(log_id);
        Ok(())
    }

    /// Encodes the description for a snapshot at feature level `level`.
    pub fn encode(&self, level: u32) -> Bytes {
        encode_meta(&self.0, level)
    }
}

fn decode_description(bytes: &Bytes) -> io::Result<peer::SnapshotMeta> {
    peer::SnapshotMeta::decode(bytes.clone()).map_err(|error| invalid_meta(&error))
}

fn invalid_meta(error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the snapshot's description does not decode: {error}"),
    )
}

/// The feature level of a snapshot. It decides which releases can read the snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotLevel {
    pub(crate) level: u32,
    /// The first release that reads the level; empty for the first level.
    pub(crate) release: String,
}

impl SnapshotLevel {
    fn first() -> Self {
        Self {
            level: FIRST_LEVEL,
            release: String::new(),
        }
    }

    /// Reads the level from the description `meta`.
    pub(crate) fn of(meta: &Bytes) -> io::Result<Self> {
        let message = decode_description(meta)?;
        Ok(Self {
            level: message.feature_level.max(FIRST_LEVEL),
            release: message.feature_release,
        })
    }
}

/// Streams the bytes of a snapshot file, chunk by chunk. A read error ends the stream early,
/// and the receiver then detects that the file is incomplete.
pub(super) fn chunks(file: SnapshotFile) -> impl Stream<Item = Bytes> + Send + 'static {
    enum Progress {
        Closed(SnapshotFile),
        At(std::sync::Arc<RawSnapshot>, u64),
    }
    stream::unfold(Progress::Closed(file), |progress| async move {
        let step = crate::blocking::spawn_blocking(move || {
            let (raw, position) = match progress {
                Progress::At(raw, position) => (raw, position),
                Progress::Closed(file) => match &file.state {
                    State::Kept(info) => (std::sync::Arc::new(file.store.open_raw(info)?), 0),
                    State::Received(_) => return Ok(None),
                },
            };
            let mut chunk = BytesMut::zeroed(threshold!(SNAPSHOT_CHUNK_BYTES));
            let read = raw.read_at(&mut chunk, position)?;
            if read == 0 {
                return Ok(None);
            }
            chunk.truncate(read);
            crossed!(SNAPSHOT_CHUNK_BYTES if position > 0);
            let next = position + read as u64 + u64::from(planted!(SnapshotChunkOffByOne));
            Ok(Some((chunk.freeze(), Progress::At(raw, next))))
        })
        .await;
        match step {
            Ok(Ok(step)) => step,
            Ok(Err::<_, SnapshotError>(error)) => {
                tracing::warn!(%error, "sending a snapshot failed: it cannot be read");
                None
            }
            Err(error) => {
                tracing::warn!(%error, "sending a snapshot failed: the reader panicked");
                None
            }
        }
    })
}

pub(super) struct SnapshotReception {
    store: SnapshotStore,
    receiver: DropAside<SnapshotReceiver>,
    expected_bytes: u64,
}

impl SnapshotReception {
    pub(super) fn start(
        store: &SnapshotStore,
        partition: PartitionId,
        expected_bytes: u64,
    ) -> Result<Self, Status> {
        let receiver = crate::blocking::in_place(|| store.receive(partition, expected_bytes))
            .map_err(|error| refused(&error))?;
        Ok(Self {
            store: store.clone(),
            receiver: DropAside::new(receiver),
            expected_bytes,
        })
    }

    pub(super) async fn write(&mut self, chunk: Bytes) -> Result<(), Status> {
        let received = self.receiver.received_bytes() + chunk.len() as u64;
        if received > self.expected_bytes {
            return Err(Status::data_loss(format!(
                "the snapshot has at least {received} bytes, but its sender announced {}",
                self.expected_bytes
            )));
        }
        crate::blocking::in_place(|| self.receiver.write(&chunk)).map_err(|error| refused(&error))
    }

    /// Syncs the received file, and returns it if it has the announced size and
    /// description. Raft relies on the file from then on: a later failure to read it stops
    /// the node.
    pub(super) fn finish(self, announced: &SnapshotMeta) -> Result<SnapshotFile, Status> {
        let received = self.receiver.received_bytes();
        if received != self.expected_bytes {
            return Err(Status::data_loss(format!(
                "the snapshot ended after {received} of {} bytes",
                self.expected_bytes
            )));
        }
        let receiver = self.receiver.into_inner();
        let received = crate::blocking::in_place(|| receiver.finish());
        let received = DropAside::new(received.map_err(|error| refused(&error))?);
        if decode_meta(received.meta()).ok().as_ref() != Some(announced) {
            return Err(Status::data_loss(
                "the snapshot's file describes a different state from the one its sender announced",
            ));
        }
        Ok(SnapshotFile {
            store: self.store,
            state: State::Received(received),
        })
    }
}

fn refused(error: &SnapshotError) -> Status {
    let message = format!("the snapshot cannot be received: {error}");
    match error.is_disk_full() {
        true => Status::resource_exhausted(message),
        false => Status::internal(message),
    }
}
