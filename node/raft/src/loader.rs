//! Unloading of a state machine that nobody needs, and loading it again from its snapshot.
//!
//! An unloaded machine has only the head of its snapshot. Whatever applies an entry or builds a
//! snapshot loads it first, so Raft goes on as if nothing had happened (D82).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use huntlog_machine::{LogId, Machine};
use huntlog_storage::{SnapshotInfo, Storage};
use parking_lot::RwLock;
use tokio::sync::{Mutex, MutexGuard, watch};

use crate::blocking::{long_write, spawn_blocking};
use crate::machine_rules::MachineRules;
use crate::snapshot::SnapshotFile;
use crate::state_machine::ApplyObserver;

/// The owner of a machine's state in memory.
pub struct Loader {
    machine: Arc<RwLock<Machine>>,
    storage: Storage,
    rules: MachineRules,
    is_loaded: AtomicBool,
    /// Held while the machine is changed or replaced.
    turn: Mutex<()>,
    /// The cause of the last load that has failed.
    failure: watch::Sender<Option<String>>,
}

impl Loader {
    /// Creates the loader of a `machine` that has applied nothing. Unless it `is_loaded`, Raft's
    /// start restores only the head of the snapshot.
    pub(crate) fn new(
        machine: Arc<RwLock<Machine>>,
        storage: Storage,
        rules: MachineRules,
        is_loaded: bool,
    ) -> Self {
        Self {
            machine,
            storage,
            rules,
            is_loaded: AtomicBool::new(is_loaded),
            turn: Mutex::default(),
            failure: watch::Sender::default(),
        }
    }

    /// Returns whether the machine has its whole state.
    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Loads the machine if it is unloaded. It stays loaded while the result is held.
    ///
    /// # Errors
    /// When its snapshot cannot be read. The node's next start rebuilds that from the log.
    pub async fn load(&self) -> io::Result<MutexGuard<'_, ()>> {
        let turn = self.turn.lock().await;
        let applied = crate::blocking::read(&self.machine).view().last_applied();
        if !self.is_loaded() && applied.is_some() {
            let loaded = match self.current_snapshot() {
                Some(info) => self.replace(info, true).await,
                None => Err(io::Error::other(
                    "the snapshot of an unloaded replica is damaged or gone",
                )),
            };
            loaded.inspect_err(|error| drop(self.failure.send_replace(Some(error.to_string()))))?;
            let partition = self.machine.read().view().partition().0;
            tracing::info!(partition, "a replica is loaded again");
        }
        self.is_loaded.store(true, Ordering::Release);
        Ok(turn)
    }

    /// Waits until a load has failed, and returns the cause.
    pub async fn failed(&self) -> String {
        let mut failures = self.failure.subscribe();
        let failure = failures.wait_for(Option::is_some).await;
        failure
            .expect("this has the sender")
            .clone()
            .unwrap_or_default()
    }

    /// Unloads the machine. Returns false if no snapshot has its present state.
    pub async fn unload(&self) -> io::Result<bool> {
        let _turn = self.turn.lock().await;
        let Some(info) = self.current_snapshot() else {
            return Ok(false);
        };
        self.replace(info, false).await.map(|()| true)
    }

    fn current_snapshot(&self) -> Option<SnapshotInfo> {
        let view = self.machine.read().view().clone();
        let newest = self.storage.snapshots().newest(view.partition());
        newest.filter(|info| Some(info.log_id) == view.last_applied())
    }

    async fn replace(&self, info: SnapshotInfo, is_whole: bool) -> io::Result<()> {
        let store = self.storage.snapshots();
        let last = Some(info.log_id);
        let restore = self.restorer(SnapshotFile::from_store(store, info), last, is_whole);
        self.replace_beside(restore, is_whole).await
    }

    /// Replaces the machine with the state of `snapshot`, which has to end with the entry `last`.
    pub(crate) async fn install(
        &self,
        snapshot: SnapshotFile,
        last: Option<LogId>,
        observer: &Arc<dyn ApplyObserver>,
    ) -> io::Result<()> {
        let _turn = self.turn.lock().await;
        // Raft installs a snapshot of the catalogue only when it starts.
        let is_received = snapshot.info().is_none();
        let is_whole = self.is_loaded() || is_received;
        let fits_beside = !is_received || observer.fits_beside(snapshot.size_bytes());
        let restore = self.restorer(snapshot, last, is_whole);
        if fits_beside {
            return self.replace_beside(restore, is_whole).await;
        }

        // Readers wait for the lock meanwhile. A failure leaves the machine empty, and stops Raft.
        let machine = self.machine.clone();
        let rules = self.rules.clone();
        let observer = observer.clone();
        let replace = move || {
            let mut machine = machine.write();
            *machine = rules.empty(machine.view().partition());
            observer.state_dropped();
            *machine = restore()?;
            Ok::<_, io::Error>(())
        };
        let replaced = spawn_blocking(move || long_write(replace));
        replaced.await.map_err(io::Error::other)??;
        self.is_loaded.store(true, Ordering::Release);
        Ok(())
    }

    /// Restores a machine while the present one still serves, and then exchanges the two.
    async fn replace_beside(
        &self,
        restore: impl FnOnce() -> io::Result<Machine> + Send + 'static,
        is_whole: bool,
    ) -> io::Result<()> {
        let restored = spawn_blocking(restore).await.map_err(io::Error::other)??;
        let old = self.put(restored, is_whole);
        // Freeing a large state takes a while.
        drop(spawn_blocking(move || drop(old)).await);
        Ok(())
    }

    fn put(&self, machine: Machine, is_whole: bool) -> Machine {
        let mut current = self.machine.write();
        self.is_loaded.store(is_whole, Ordering::Release);
        std::mem::replace(&mut current, machine)
    }

    /// Returns a function that reads `snapshot`, which has to end with the entry `last`. It blocks.
    fn restorer(
        &self,
        snapshot: SnapshotFile,
        last: Option<LogId>,
        is_whole: bool,
    ) -> impl FnOnce() -> io::Result<Machine> + use<> {
        let rules = self.rules.clone();
        let storage = self.storage.clone();
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidData, message);
        move || {
            let mut reader = snapshot.open(&storage)?;
            let machine = match is_whole {
                true => rules.restore(&mut reader),
                false => Machine::restore_head(reader, &rules.limits),
            };
            let machine = machine
                .map_err(|error| invalid(format!("the snapshot does not restore: {error}")))?;
            match machine.view().last_applied() {
                applied if applied == last => Ok(machine),
                applied => Err(invalid(format!(
                    "the snapshot holds the state at {applied:?}, its description says {last:?}"
                ))),
            }
        }
    }
}
