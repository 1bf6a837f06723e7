//! The manifest, and reading the files that it names.

use std::io;

use bytes::Bytes;
use huntlog_ids::LogId;
use huntlog_proto::v1::{KnownDigest, LogEntries, LogEntry, Pool};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{BackupStore, FileError};

pub const MANIFEST: &str = "backup.json";
pub(crate) const SPARE: &str = "backup.spare.json";

const FORMAT: u32 = 1;
/// The format of a backup with pools, whose partitions an earlier release would take for original ones.
const FORMAT_WITH_POOLS: u32 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    format: u32,
    /// The release that last wrote the manifest.
    release: String,
    /// The id of the cluster that was copied.
    pub cluster_id: String,
    /// That cluster's name.
    pub cluster_name: String,
    /// The number of partitions that it was formed with, if pools have added more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    original_partitions: Option<u32>,
    /// All its partitions, those of pools included, by number.
    pub partitions: Vec<PartitionBackup>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBackup {
    /// The end of the last run that finished this partition. An interrupted run can have added
    /// entries after it.
    pub head: Option<Head>,
    /// The last entry that the files hold or cover.
    pub last: Option<LogId>,
    /// The newest digest that an interrupted run has received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    pub snapshot: Vec<StoredFile>,
    pub segments: Vec<StoredFile>,
}

impl PartitionBackup {
    /// Returns the newest digest that a node has reported for these entries.
    #[must_use]
    pub(crate) fn newest_digest(&self) -> Option<KnownDigest> {
        let of_head = self.head.as_ref().map(|it| (it.log_index, &it.digest));
        let of_checkpoint = self
            .checkpoint
            .as_ref()
            .map(|it| (it.log_index, &it.digest));
        let (log_index, digest) = of_checkpoint.or(of_head)?;
        let bytes = hex::decode(digest).ok()?.try_into().ok()?;
        Some(crate::known_digest(log_index, bytes))
    }

    /// Notes that a run has finished the partition.
    pub(crate) fn finish(&mut self, head: Head) {
        if let Some(file) = self.segments.last_mut().or(self.snapshot.last_mut()) {
            file.complete_until_ms = file.complete_until_ms.max(head.complete_until_ms);
        }
        (self.head, self.checkpoint) = (Some(head), None);
    }
}

/// A digest at a log index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The entry.
    pub log_index: u64,
    /// The digest after it, in hex.
    pub digest: String,
}

/// The state that a node reported at the end of its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The last entry.
    pub log_index: u64,
    /// The digest after that entry, in hex.
    pub digest: String,
    /// The offset after the last event.
    pub end_offset: u64,
    /// The time before which the copy has every acknowledged batch; `None` for a stale copy.
    pub complete_until_ms: Option<u64>,
}

/// The size and the checksum of a file. Its name follows from its place in the manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub bytes: u64,
    xxh3_128: String,
    /// The time up to which the partition is complete without any later file, if a run has ended
    /// with this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_until_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Snapshot,
    /// Entries.
    Segment,
}

impl FileKind {
    fn name(self, partition: u32, position: usize) -> String {
        let extension = match self {
            Self::Snapshot => "snapshot",
            Self::Segment => "segment",
        };
        format!("p{partition}-{:06}.{extension}", position + 1)
    }

    /// Writes the file that follows `files`, and adds it to them.
    pub fn append(
        self,
        store: &dyn BackupStore,
        partition: u32,
        files: &mut Vec<StoredFile>,
        bytes: &[u8],
    ) -> Result<(), FileError> {
        write(store, &self.name(partition, files.len()), bytes)?;
        files.push(StoredFile {
            bytes: bytes.len() as u64,
            xxh3_128: checksum(bytes),
            complete_until_ms: None,
        });
        Ok(())
    }
}

fn checksum(bytes: &[u8]) -> String {
    hex::encode(xxh3_128(bytes).to_be_bytes())
}

/// Returns the manifest's first line, whose checksum covers every byte after it.
fn first_line(rest: &[u8]) -> String {
    format!("{{ \"xxh3_128\": \"{}\",", checksum(rest))
}

fn write(store: &dyn BackupStore, name: &str, bytes: &[u8]) -> Result<(), FileError> {
    store.write(name, bytes).map_err(|source| FileError::Io {
        operation: "writing",
        file: store.path(name),
        source,
    })
}

fn damaged(store: &dyn BackupStore, name: &str, what: impl ToString) -> FileError {
    FileError::Damaged {
        file: store.path(name),
        what: what.to_string(),
    }
}

fn unreadable(store: &dyn BackupStore, name: &str, source: io::Error) -> FileError {
    match source.kind() {
        io::ErrorKind::NotFound => damaged(store, name, "it is missing"),
        _ => FileError::Io {
            operation: "reading",
            file: store.path(name),
            source,
        },
    }
}

fn check_size(store: &dyn BackupStore, name: &str, file: &StoredFile) -> Result<(), FileError> {
    match store.size(name).map_err(|it| unreadable(store, name, it))? {
        size if size == file.bytes => Ok(()),
        size => {
            let what = format!("it has {size} bytes instead of {}", file.bytes);
            Err(damaged(store, name, what))
        }
    }
}

fn read_checked(
    store: &dyn BackupStore,
    name: &str,
    file: &StoredFile,
) -> Result<Bytes, FileError> {
    check_size(store, name, file)?;
    let bytes = store.read(name).map_err(|it| unreadable(store, name, it))?;
    match checksum(&bytes) == file.xxh3_128 {
        true => Ok(bytes),
        false => Err(damaged(store, name, "it does not match its checksum")),
    }
}

impl Manifest {
    /// Returns the manifest of an empty backup.
    #[must_use]
    pub(crate) fn new(cluster_id: String, cluster_name: String, partitions: u32) -> Self {
        Self {
            format: FORMAT,
            release: String::new(),
            cluster_id,
            cluster_name,
            original_partitions: None,
            partitions: vec![PartitionBackup::default(); partitions as usize],
        }
    }

    /// Returns the cluster's name and id, for messages.
    #[must_use]
    pub(crate) fn cluster(&self) -> String {
        format!("{} ({})", self.cluster_name, self.cluster_id)
    }

    /// Returns whether every partition has been copied to its end once.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.partitions.iter().all(|it| it.head.is_some())
    }

    #[must_use]
    pub fn total_partitions(&self) -> u32 {
        u32::try_from(self.partitions.len()).unwrap_or(u32::MAX)
    }

    /// Returns the number of partitions that the cluster was formed with.
    #[must_use]
    pub fn original_partitions(&self) -> u32 {
        self.original_partitions.unwrap_or(self.total_partitions())
    }

    /// Adds the partitions of `pools` that are new, with nothing copied yet.
    pub(crate) fn add_pools(&mut self, pools: &[Pool]) {
        let ends = pools
            .iter()
            .map(|it| it.first_partition.saturating_add(it.partition_count));
        if let Some(total) = ends.max().filter(|end| *end > self.total_partitions()) {
            self.format = FORMAT_WITH_POOLS;
            self.original_partitions = Some(self.original_partitions());
            self.partitions
                .resize_with(total as usize, PartitionBackup::default);
        }
    }

    /// Reads the manifest; `None` if there is none.
    ///
    /// # Errors
    /// When it cannot be read, is damaged, or has a later format.
    pub fn load(store: &dyn BackupStore) -> Result<Option<Self>, FileError> {
        Self::load_from(store, MANIFEST)
    }

    /// Reads the manifest, or else its spare, which can be older; `None` if neither is intact.
    pub fn load_either(store: &dyn BackupStore) -> Option<Self> {
        let load = |name| Self::load_from(store, name).ok()?;
        load(MANIFEST).or_else(|| load(SPARE))
    }

    fn load_from(store: &dyn BackupStore, name: &str) -> Result<Option<Self>, FileError> {
        /// The fields that every format has.
        #[derive(Deserialize)]
        struct Version {
            format: u32,
            release: String,
        }
        let bytes = match store.read(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| unreadable(store, name, error))?,
        };
        let (first, rest) = bytes.split_at(bytes.iter().position(|it| *it == b'\n').unwrap_or(0));
        if first != first_line(rest).as_bytes() {
            return Err(damaged(store, name, "it does not match its checksum"));
        }
        let invalid = |error| damaged(store, name, error);
        match serde_json::from_slice(&bytes).map_err(invalid)? {
            Version {
                format: FORMAT | FORMAT_WITH_POOLS,
                ..
            } => serde_json::from_slice(&bytes).map_err(invalid),
            Version { format, release } => Err(FileError::Format {
                file: store.path(name),
                format,
                release,
            }),
        }
    }

    pub fn save(&mut self, store: &dyn BackupStore) -> Result<(), FileError> {
        self.save_as(store, MANIFEST)
    }

    /// Replaces the manifest and its spare.
    pub fn save_both(&mut self, store: &dyn BackupStore) -> Result<(), FileError> {
        self.save(store)?;
        self.save_as(store, SPARE)
    }

    fn save_as(&mut self, store: &dyn BackupStore, name: &str) -> Result<(), FileError> {
        env!("CARGO_PKG_VERSION").clone_into(&mut self.release);
        let text = serde_json::to_string_pretty(self).expect("it has only plain fields") + "\n";
        let rest = &text["{".len()..];
        write(store, name, (first_line(rest.as_bytes()) + rest).as_bytes())
    }

    fn files(&self, partition: u32, kind: FileKind) -> impl Iterator<Item = (String, &StoredFile)> {
        let backup = &self.partitions[partition as usize];
        let files = match kind {
            FileKind::Snapshot => &backup.snapshot,
            FileKind::Segment => &backup.segments,
        };
        let files = files.iter().enumerate();
        files.map(move |(position, file)| (kind.name(partition, position), file))
    }

    /// Replaces this manifest by an `earlier` one, and removes the files that only this one names.
    pub(crate) fn roll_back(
        &self,
        mut earlier: Self,
        store: &dyn BackupStore,
    ) -> Result<(), FileError> {
        earlier.save(store)?;
        for partition in 0..self.total_partitions() {
            for kind in [FileKind::Snapshot, FileKind::Segment] {
                let is_new = partition >= earlier.total_partitions();
                let kept = if is_new {
                    0
                } else {
                    earlier.files(partition, kind).count()
                };
                // A file that stays behind is overwritten by the next run.
                self.files(partition, kind)
                    .skip(kept)
                    .for_each(|(name, _)| drop(store.remove(&name)));
            }
        }
        Ok(())
    }

    #[must_use]
    pub(crate) fn total_bytes(&self) -> u64 {
        let all = self.partitions.iter();
        let files = all.flat_map(|it| it.snapshot.iter().chain(&it.segments));
        files.map(|it| it.bytes).sum()
    }

    /// Returns each partition's first file that is missing, or has another size.
    pub(crate) fn size_faults<'a>(
        &'a self,
        store: &'a dyn BackupStore,
    ) -> impl Iterator<Item = (u32, FileError)> + 'a {
        (0..self.total_partitions()).filter_map(move |partition| {
            let snapshot = self.files(partition, FileKind::Snapshot);
            let mut files = snapshot.chain(self.files(partition, FileKind::Segment));
            let fault = files.find_map(|(name, file)| check_size(store, &name, file).err());
            Some((partition, fault?))
        })
    }

    /// Reads and verifies the pieces of a partition's snapshot, one at a time.
    pub fn read_snapshot<'a>(
        &'a self,
        store: &'a dyn BackupStore,
        partition: u32,
    ) -> impl Iterator<Item = Result<Bytes, FileError>> + 'a {
        let files = self.files(partition, FileKind::Snapshot);
        files.map(move |(name, file)| read_checked(store, &name, file))
    }

    /// Reads and verifies the segments of a partition, one at a time.
    pub fn read_segments<'a>(
        &'a self,
        store: &'a dyn BackupStore,
        partition: u32,
    ) -> impl Iterator<Item = Result<Vec<LogEntry>, FileError>> + 'a {
        self.files(partition, FileKind::Segment)
            .map(move |(name, file)| {
                let decoded = LogEntries::decode(read_checked(store, &name, file)?);
                Ok(decoded.map_err(|it| damaged(store, &name, it))?.entries)
            })
    }
}
