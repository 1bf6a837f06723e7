//! A simulated disk in memory, which loses, tears and reorders unsynced writes.
//!
//! The model is harsher than ext4. After a power cut, any of the 512-byte sectors written
//! since a file's last sync can be missing, whatever became of the others. The same holds
//! for each change of a directory since its last sync. After a failed sync the written
//! bytes stay readable and later syncs succeed, but the bytes may be lost in the next power
//! cut all the same, as on Linux.
//!
//! Direct writes are torn and lost like the others. Readers see them at once, but a later write of
//! a part of their last block starts from a stale page, as if the kernel had not dropped it.

use super::{BLOCK_BYTES, DiskSpace, File, Files};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

const SECTOR_BYTES: usize = 512;

/// The kind of a simulated machine's crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process dies; its writes stay in the page cache.
    Process,
    /// The power fails; unsynced writes are lost, torn and reordered.
    Power,
}

/// A simulated disk; clones are handles to the same one.
#[derive(Clone)]
pub struct SimFiles {
    disk: Arc<Mutex<Disk>>,
}

struct Disk {
    random: Random,
    /// Names as the running system sees them.
    names: BTreeMap<String, Arc<Mutex<Content>>>,
    /// Names that are on the disk for certain.
    durable_names: BTreeMap<String, Arc<Mutex<Content>>>,
    /// Changes of names since their directory was synced, oldest first.
    pending_names: Vec<(String, Option<Arc<Mutex<Content>>>)>,
    /// Number of mutating operations so far; the machine crashes at `crash_at`.
    operations: u64,
    crash_at: Option<u64>,
    crashed: bool,
    /// Number of syncs so far; the first one past `fail_sync_at` fails.
    syncs: u64,
    fail_sync_at: Option<u64>,
    syncs_failed: u64,
    /// The scheduled failure: the operation count after which the next mutating operation
    /// fails, and the errno.
    fail_at: Option<(u64, i32)>,
    ignore_syncs: bool,
    takes_direct_writes: bool,
    capacity: Option<u64>,
    /// Number of restarts; handles from before the last one no longer work.
    life: u64,
}

#[derive(Default, Clone)]
struct Content {
    /// The bytes that a reader sees.
    cached: Vec<u8>,
    /// The bytes that are on the disk for certain.
    durable: Vec<u8>,
    /// Writes and size changes since the last successful sync.
    pending: Vec<Change>,
    /// Changes whose sync failed. They stay readable, but no later sync writes them to the
    /// disk.
    dropped: Vec<Change>,
    /// The position of the last direct write's last block, and that block's bytes before the write.
    stale_page: Option<(usize, Vec<u8>)>,
}

#[derive(Clone)]
enum Change {
    Write { position: usize, bytes: Vec<u8> },
    Size(usize),
}

impl SimFiles {
    /// Creates an empty disk; all randomness follows from the seed.
    pub fn new(seed: u64) -> Self {
        Self {
            disk: Arc::new(Mutex::new(Disk {
                random: Random(seed ^ 0x9e37_79b9_7f4a_7c15),
                names: BTreeMap::new(),
                durable_names: BTreeMap::new(),
                pending_names: Vec::new(),
                operations: 0,
                crash_at: None,
                crashed: false,
                syncs: 0,
                fail_sync_at: None,
                syncs_failed: 0,
                fail_at: None,
                ignore_syncs: false,
                takes_direct_writes: false,
                capacity: None,
                life: 0,
            })),
        }
    }

    /// Copies the disk; everything on the copy is durable.
    pub fn fork(&self, seed: u64) -> Self {
        let disk = self.disk.lock();
        Self::holding(seed, &disk.names, |content| &content.cached)
    }

    /// Copies only the data that is certain to survive a power cut.
    pub fn fork_durable(&self, seed: u64) -> Self {
        let disk = self.disk.lock();
        Self::holding(seed, &disk.durable_names, |content| &content.durable)
    }

    fn holding(
        seed: u64,
        names: &BTreeMap<String, Arc<Mutex<Content>>>,
        bytes: impl Fn(&Content) -> &Vec<u8>,
    ) -> Self {
        let copy = Self::new(seed);
        let mut to = copy.disk.lock();
        for (name, content) in names {
            let bytes = bytes(&content.lock()).clone();
            let content = Content {
                cached: bytes.clone(),
                durable: bytes,
                ..Content::default()
            };
            let content = Arc::new(Mutex::new(content));
            to.names.insert(name.clone(), content.clone());
            to.durable_names.insert(name.clone(), content);
        }
        drop(to);
        copy
    }

    /// Crashes the machine partway through the `after`th mutating operation from now.
    pub fn crash_after(&self, after: u64) {
        let mut disk = self.disk.lock();
        disk.crash_at = Some(disk.operations + after);
    }

    /// Lets `after` more syncs succeed, and fails the next one.
    pub fn fail_sync_after(&self, after: u64) {
        let mut disk = self.disk.lock();
        disk.fail_sync_at = Some(disk.syncs + after);
    }

    /// Cancels the crash and the failures that were scheduled. A machine that is down stays
    /// down.
    pub fn disarm(&self) {
        let mut disk = self.disk.lock();
        disk.crash_at = None;
        disk.fail_sync_at = None;
        disk.fail_at = None;
    }

    /// Number of syncs that failed because of [`fail_sync_after`](Self::fail_sync_after).
    pub fn syncs_failed(&self) -> u64 {
        self.disk.lock().syncs_failed
    }

    /// Lets `after` more mutating operations succeed, and fails the next one with `errno`.
    /// Mutating operations are writing (which may be done in part), syncing, creating,
    /// renaming, removing or resizing a file, and syncing a directory. With EMFILE, opening a
    /// file fails too.
    pub fn fail_operation_after(&self, after: u64, errno: i32) {
        let mut disk = self.disk.lock();
        disk.fail_at = Some((disk.operations + after, errno));
    }

    /// Whether a scheduled failure has not happened yet.
    pub fn failure_is_pending(&self) -> bool {
        self.disk.lock().fail_at.is_some()
    }

    /// Makes the disk lie: syncs return at once and write nothing. With such a disk, a test
    /// proves that it would notice lost data.
    pub fn ignore_syncs(&self, ignore: bool) {
        self.disk.lock().ignore_syncs = ignore;
    }

    /// Makes this a file system with direct writes, or one without.
    pub fn take_direct_writes(&self, takes: bool) {
        self.disk.lock().takes_direct_writes = takes;
    }

    /// Limits the total size of all files, in bytes; `None` lifts the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk.lock().capacity = bytes;
    }

    pub fn crashed(&self) -> bool {
        self.disk.lock().crashed
    }

    /// Number of mutating operations so far.
    pub fn operations(&self) -> u64 {
        self.disk.lock().operations
    }

    /// Crashes the machine, if it is still up, and starts it again. Open handles stop
    /// working.
    pub fn restart(&self, crash: Crash) {
        let mut disk = self.disk.lock();
        match crash {
            Crash::Power => disk.cut_power(),
            Crash::Process => disk.forget_dropped(),
        }
        // Recovery verifies the pages that it writes to.
        for content in disk.names.values() {
            content.lock().stale_page = None;
        }
        disk.crashed = false;
        disk.crash_at = None;
        disk.fail_sync_at = None;
        disk.fail_at = None;
        disk.life += 1;
    }

    pub fn names(&self) -> Vec<String> {
        self.disk.lock().names.keys().cloned().collect()
    }

    /// A file's bytes as a reader sees them.
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        self.disk
            .lock()
            .names
            .get(name)
            .map(|content| content.lock().cached.clone())
    }

    /// Bytes that a sync of this file would have to write now; changes of its size do not
    /// count.
    pub fn unsynced_bytes(&self, name: &str) -> usize {
        let disk = self.disk.lock();
        let content = disk.names.get(name).map(|content| content.lock());
        let pending = content.iter().flat_map(|content| &content.pending);
        pending
            .map(|change| match change {
                Change::Write { bytes, .. } => bytes.len(),
                Change::Size(_) => 0,
            })
            .sum()
    }

    /// Changes a file durably, as bit rot or an operator's mistake would. A missing file is
    /// created.
    pub fn tamper(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut disk = self.disk.lock();
        let content = disk.names.entry(name.to_owned()).or_default().clone();
        disk.durable_names.insert(name.to_owned(), content.clone());
        let mut content = content.lock();
        let mut bytes = content.cached.clone();
        change(&mut bytes);
        *content = Content {
            cached: bytes.clone(),
            durable: bytes,
            ..Content::default()
        };
    }

    /// Removes a file durably, as an operator's mistake would.
    pub fn tamper_remove(&self, name: &str) {
        let mut disk = self.disk.lock();
        disk.names.remove(name);
        disk.durable_names.remove(name);
        disk.pending_names.retain(|(pending, _)| pending != name);
    }
}

impl std::fmt::Debug for SimFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimFiles").finish_non_exhaustive()
    }
}

impl Disk {
    /// Counts a mutating operation; fails once the machine is down. `Ok(true)` means that the
    /// machine crashes partway through this operation.
    fn operate(&mut self, life: u64) -> io::Result<bool> {
        self.alive(life)?;
        self.operations += 1;
        if self.crash_at.is_some_and(|at| self.operations >= at) {
            self.crashed = true;
            return Ok(true);
        }
        match self.fail_at {
            Some((at, errno)) if self.operations > at => {
                self.fail_at = None;
                Err(io::Error::from_raw_os_error(errno))
            }
            _ => Ok(false),
        }
    }

    fn used_bytes(&self) -> u64 {
        self.names
            .values()
            .map(|content| content.lock().cached.len() as u64)
            .sum()
    }

    /// Checks that a file can grow by `growth` bytes.
    fn has_room(&self, growth: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if growth > 0 && self.used_bytes() + growth > capacity => Err(
                io::Error::new(io::ErrorKind::StorageFull, "the simulated disk is full"),
            ),
            _ => Ok(()),
        }
    }

    fn alive(&self, life: u64) -> io::Result<()> {
        if self.crashed || life != self.life {
            return Err(down());
        }
        Ok(())
    }

    /// In some files, chosen at random, drops the pages whose sync failed. The kernel marks
    /// such pages as clean, so it can drop them at any time.
    fn forget_dropped(&mut self) {
        let Disk { names, random, .. } = self;
        for content in names.values() {
            let mut content = content.lock();
            if content.dropped.is_empty() || random.one_in(2) {
                continue;
            }
            let mut bytes = content.durable.clone();
            for change in &content.pending {
                change.apply(&mut bytes);
            }
            content.cached = bytes;
            content.dropped.clear();
        }
    }

    fn cut_power(&mut self) {
        // Any subset of the directory changes may have reached the disk; changes of one
        // name keep their order.
        let mut names = std::mem::take(&mut self.durable_names);
        for (name, content) in std::mem::take(&mut self.pending_names) {
            if self.random.one_in(2) {
                match content {
                    Some(content) => names.insert(name, content),
                    None => names.remove(&name),
                };
            }
        }
        // After a torn rename, a file may have two names. Process it only once.
        let mut done: Vec<Arc<Mutex<Content>>> = Vec::new();
        for content in names.values() {
            if done.iter().any(|other| Arc::ptr_eq(other, content)) {
                continue;
            }
            done.push(content.clone());
            let mut content = content.lock();
            let Content {
                mut durable,
                pending,
                dropped,
                ..
            } = std::mem::take(&mut *content);
            for change in dropped {
                if self.random.one_in(4) {
                    self.random.apply_torn(&mut durable, change);
                }
            }
            for change in pending {
                self.random.apply_torn(&mut durable, change);
            }
            *content = Content {
                cached: durable.clone(),
                durable,
                ..Content::default()
            };
        }
        self.durable_names.clone_from(&names);
        self.names = names;
    }
}

fn down() -> io::Error {
    io::Error::other("the simulated machine is down")
}

/// Whether the whole machine is down, as opposed to one operation that failed.
fn is_down(error: &io::Error) -> bool {
    error.raw_os_error().is_none()
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"))
}

fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}

impl Content {
    /// Returns the change that a write makes. It includes the stale bytes before it in its page.
    fn write_over_stale_page(&mut self, position: usize, bytes: &[u8]) -> Change {
        let is_hit =
            |(start, _): &mut (usize, _)| (*start..*start + BLOCK_BYTES).contains(&position);
        let (start, page) = self
            .stale_page
            .take_if(is_hit)
            .unwrap_or((position, Vec::new()));
        Change::Write {
            position: start,
            bytes: [&page[..position - start], bytes].concat(),
        }
    }
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Change::Write {
                position,
                bytes: new,
            } => {
                let end = position + new.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*position..end].copy_from_slice(new);
            }
            Change::Size(size) => bytes.resize(*size, 0),
        }
    }
}

/// The SplitMix64 generator: small, and its numbers for a given seed never change.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.next().is_multiple_of(n)
    }

    /// Applies the part of a change that happens to have reached the disk: all, nothing, or
    /// some of the sectors.
    fn apply_torn(&mut self, durable: &mut Vec<u8>, change: Change) {
        match self.next() % 4 {
            0 => {}
            1 => change.apply(durable),
            _ => match change {
                Change::Size(_) => {
                    if self.one_in(2) {
                        change.apply(durable);
                    }
                }
                Change::Write { position, bytes } => {
                    let end = position + bytes.len();
                    let mut at = position;
                    while at < end {
                        let sector_end = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
                        let stop = sector_end.min(end);
                        if self.one_in(2) {
                            let part = bytes[at - position..stop - position].to_vec();
                            Change::Write {
                                position: at,
                                bytes: part,
                            }
                            .apply(durable);
                        }
                        at = stop;
                    }
                }
            },
        }
    }
}

struct SimFile {
    disk: Arc<Mutex<Disk>>,
    content: Arc<Mutex<Content>>,
    life: u64,
}

impl SimFiles {
    fn handle(&self, disk: &Disk, content: Arc<Mutex<Content>>) -> Arc<dyn File> {
        Arc::new(SimFile {
            disk: self.disk.clone(),
            content,
            life: disk.life,
        })
    }

    fn rename_at(&self, from: &str, to: Option<&str>) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let life = disk.life;
        let partly = disk.operate(life)?;
        if !disk.names.contains_key(from) {
            return Err(not_found(from));
        }
        if partly {
            return Err(down());
        }
        let content = disk.names.remove(from);
        disk.pending_names.push((from.to_owned(), None));
        if let Some(to) = to {
            disk.pending_names.push((to.to_owned(), content.clone()));
            disk.names
                .insert(to.to_owned(), content.ok_or_else(|| not_found(from))?);
        }
        Ok(())
    }
}

impl Files for SimFiles {
    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("/simulated").join(name)
    }

    fn create_dir(&self, _dir: &str) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let disk = self.disk.lock();
        disk.alive(disk.life)?;
        let names = disk.names.keys().filter(|name| parent(name) == dir);
        Ok(names
            .map(|name| name.rsplit('/').next().unwrap_or(name).to_owned())
            .collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut disk = self.disk.lock();
        disk.alive(disk.life)?;
        let due = (disk.operations, rustix::io::Errno::MFILE.raw_os_error());
        if let Some((_, errno)) = disk.fail_at.take_if(|planned| *planned == due) {
            return Err(io::Error::from_raw_os_error(errno));
        }
        let content = disk.names.get(name).ok_or_else(|| not_found(name))?;
        Ok(self.handle(&disk, content.clone()))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut disk = self.disk.lock();
        let life = disk.life;
        if disk.operate(life)? {
            return Err(down());
        }
        if let Some(content) = disk.names.get(name).cloned() {
            let mut inner = content.lock();
            inner.cached.clear();
            inner.pending.push(Change::Size(0));
            drop(inner);
            return Ok(self.handle(&disk, content));
        }
        let content = Arc::new(Mutex::new(Content::default()));
        disk.names.insert(name.to_owned(), content.clone());
        disk.pending_names
            .push((name.to_owned(), Some(content.clone())));
        Ok(self.handle(&disk, content))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.rename_at(from, Some(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.rename_at(name, None)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let disk = self.disk.lock();
        let total_bytes = disk.capacity.unwrap_or(u64::MAX);
        Ok(DiskSpace {
            free_bytes: total_bytes.saturating_sub(disk.used_bytes()),
            total_bytes,
        })
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let life = disk.life;
        if disk.operate(life)? {
            return Err(down());
        }
        if disk.ignore_syncs {
            return Ok(());
        }
        for (name, content) in std::mem::take(&mut disk.pending_names) {
            if parent(&name) != dir {
                disk.pending_names.push((name, content));
                continue;
            }
            match content {
                Some(content) => disk.durable_names.insert(name, content),
                None => disk.durable_names.remove(&name),
            };
        }
        Ok(())
    }
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.lock().alive(self.life)?;
        let content = self.content.lock();
        let from = usize::try_from(position)
            .unwrap_or(usize::MAX)
            .min(content.cached.len());
        let read = buffer.len().min(content.cached.len() - from);
        buffer[..read].copy_from_slice(&content.cached[from..from + read]);
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let done = disk.operate(self.life);
        if done.as_ref().is_err_and(is_down) {
            return done.map(drop);
        }
        let length = match done {
            Ok(false) => bytes.len(),
            _ => usize::try_from(disk.random.next() % (bytes.len() as u64 + 1)).unwrap_or(0),
        };
        let size = self.content.lock().cached.len() as u64;
        disk.has_room((position + length as u64).saturating_sub(size))?;
        let position = usize::try_from(position).map_err(|_| down())?;
        let mut content = self.content.lock();
        let change = content.write_over_stale_page(position, &bytes[..length]);
        change.apply(&mut content.cached);
        content.pending.push(change);
        if done? { Err(down()) } else { Ok(()) }
    }

    fn takes_direct_writes(&self) -> bool {
        self.disk.lock().takes_direct_writes
    }

    fn write_direct_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        let bytes = parts.concat();
        let start = usize::try_from(position).map_err(|_| down())?;
        assert!(
            self.takes_direct_writes()
                && start.is_multiple_of(BLOCK_BYTES)
                && bytes.len().is_multiple_of(BLOCK_BYTES),
            "the disk takes no direct write of {} bytes at {position}",
            bytes.len()
        );
        let last_block = start + bytes.len() - BLOCK_BYTES;
        let mut stale = vec![0; BLOCK_BYTES];
        self.read_at(&mut stale, last_block as u64)?;
        self.write_at(&bytes, position)?;
        self.content.lock().stale_page = Some((last_block, stale));
        Ok(())
    }

    /// Zeros over zeros change nothing, however a crash tears them. So this only checks the range.
    fn initialise(&self, range: std::ops::Range<u64>) -> io::Result<()> {
        let content = self.content.lock();
        let [start, end] =
            [range.start, range.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX));
        let is_blank = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        assert!(
            start >= end || content.cached.get(start..end).is_some_and(is_blank),
            "zeros would be written over data, or beyond the file: {range:?}"
        );
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let done = disk.operate(self.life);
        disk.syncs += 1;
        let failed = match done {
            Ok(false) if disk.fail_sync_at.is_some_and(|at| disk.syncs > at) => {
                disk.fail_sync_at = None;
                disk.syncs_failed += 1;
                Some(io::Error::other("simulated EIO"))
            }
            Ok(false) => None,
            // The machine crashed during the sync, so the pending writes may still be torn.
            Ok(true) => return Err(down()),
            Err(error) if is_down(&error) => return Err(error),
            Err(error) => Some(error),
        };
        let mut content = self.content.lock();
        if let Some(error) = failed {
            let pending = std::mem::take(&mut content.pending);
            content.dropped.extend(pending);
            return Err(error);
        }
        if disk.ignore_syncs {
            return Ok(());
        }
        let pending = std::mem::take(&mut content.pending);
        for change in pending {
            change.apply(&mut content.durable);
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        self.disk.lock().alive(self.life)?;
        Ok(self.content.lock().cached.len() as u64)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        if disk.operate(self.life)? {
            return Err(down());
        }
        let before = self.content.lock().cached.len() as u64;
        disk.has_room(size.saturating_sub(before))?;
        let change = Change::Size(usize::try_from(size).map_err(|_| down())?);
        let mut content = self.content.lock();
        change.apply(&mut content.cached);
        content.pending.push(change);
        Ok(())
    }

    fn reserve(&self, size: u64) -> io::Result<()> {
        if size <= self.size()? {
            return Ok(());
        }
        self.set_size(size)
    }
}
