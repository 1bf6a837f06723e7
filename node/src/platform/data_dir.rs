//! The data directory. It is created and checked before the storage opens it, so that a
//! wrong path or a missing permission is reported as such.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The reason why the data directory cannot be used. Nothing has been written.
#[derive(Debug, thiserror::Error)]
#[error(
    "node.data_dir {path} {fault} ({source}); {advice}, or set node.data_dir (--node-data-dir) to another path",
    path = .path.display()
)]
pub struct DataDirError {
    path: PathBuf,
    fault: &'static str,
    advice: &'static str,
    source: io::Error,
}

/// Creates the data directory if it is missing (for this user only), and checks that a file
/// can be written in it.
pub(super) fn prepare(path: &Path) -> Result<(), DataDirError> {
    let error = |fault, advice| {
        move |source| DataDirError {
            path: path.to_owned(),
            fault,
            advice,
            source,
        }
    };
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(error(
            "is not a directory and cannot be created",
            "create it for this user",
        ))?;
    // An earlier release may have left the directory open to other users. Restrict it only if
    // the storage's lock file shows that it belongs to a node. Errors are ignored, because only
    // the owner can change the mode.
    if path.join("lock").exists() {
        let _ = fs::set_permissions(path, Permissions::from_mode(0o700));
    }
    // A probe file that a killed process left behind is overwritten.
    let probe = path.join(".writable");
    File::create(&probe)
        .and_then(|_| fs::remove_file(&probe))
        .map_err(error(
            "is not writable",
            "give this user write permission and free space",
        ))
}

#[derive(Debug, thiserror::Error)]
#[error(
    "a restore into {} did not finish; remove the directory, and run `huntlog-node restore` again", .0.display()
)]
pub struct UnfinishedRestore(PathBuf);

/// The first file that a restore writes, and the last that it removes. Without it, a node would
/// take an interrupted restore's directory for a new one, and form an empty cluster.
#[derive(Debug)]
pub(crate) struct RestoreMarker(PathBuf);

impl RestoreMarker {
    const NAME: &str = "restoring";

    /// Creates the data directory `dir` if it is missing, and the marker in it.
    ///
    /// # Errors
    /// When either cannot be written, or another restore has its marker there.
    pub(crate) fn create(dir: &Path) -> io::Result<Self> {
        prepare(dir).map_err(io::Error::other)?;
        File::create_new(dir.join(Self::NAME))?;
        File::open(dir)?.sync_all()?;
        Ok(Self(dir.to_owned()))
    }

    pub(crate) fn remove(self) -> io::Result<()> {
        fs::remove_file(self.0.join(Self::NAME))?;
        File::open(self.0)?.sync_all()
    }

    pub(super) fn check_absent(dir: &Path) -> Result<(), UnfinishedRestore> {
        match dir.join(Self::NAME).exists() {
            true => Err(UnfinishedRestore(dir.to_owned())),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepare_creates_an_empty_directory_with_its_parents() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let path = root.path().join("data/node1");
        prepare(&path).expect("made");
        prepare(&path).expect("there already");
        assert_eq!(fs::read_dir(&path).expect("a directory").count(), 0);
    }

    #[test]
    fn prepare_restricts_permissions_only_on_a_node_directory() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path();
        let mode = || fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is ours");
        prepare(path).expect("usable");
        assert_eq!(mode(), 0o755);
        File::create(path.join("lock")).expect("writable");
        prepare(path).expect("usable");
        assert_eq!(mode(), 0o700);
    }

    #[test]
    fn prepare_rejects_a_file_as_the_directory() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let text = prepare(file.path()).expect_err("a file").to_string();
        assert!(text.contains("is not a directory"), "{text}");
        assert!(text.contains(&file.path().display().to_string()), "{text}");
        assert!(text.contains("--node-data-dir"), "{text}");

        let error = prepare(&file.path().join("node1")).expect_err("below a file");
        assert!(error.to_string().contains("is not a directory"), "{error}");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn prepare_rejects_an_unwritable_directory() {
        // Not even root can create files in /proc.
        let error = prepare("/proc/self".as_ref()).expect_err("not writable");
        assert!(error.to_string().contains("is not writable"), "{error}");
        let error = prepare("/proc/huntlog/node1".as_ref()).expect_err("not creatable");
        assert!(error.to_string().contains("cannot be created"), "{error}");
    }
}
