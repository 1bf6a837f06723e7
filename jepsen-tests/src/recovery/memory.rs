//! A backup in memory.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use huntlog_backup::BackupStore;
use parking_lot::Mutex;

/// The files of a backup, by name.
#[derive(Debug, Default)]
pub struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl Memory {
    /// Returns the bytes of all files, one after the other.
    pub(crate) fn contents(&self) -> Vec<u8> {
        self.0.lock().values().flatten().copied().collect()
    }
}

impl BackupStore for Memory {
    fn path(&self, name: &str) -> String {
        name.to_owned()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.read(name)?.len() as u64)
    }

    fn read(&self, name: &str) -> io::Result<Bytes> {
        let file = self.0.lock().get(name).cloned();
        file.ok_or(io::ErrorKind::NotFound.into())
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let bytes = Bytes::copy_from_slice(bytes);
        self.0.lock().insert(name.to_owned(), bytes);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name);
        Ok(())
    }
}
