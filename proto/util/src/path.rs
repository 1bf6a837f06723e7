//! The paths that commands read and write.

use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the path to show for a file that cannot be read. The user of a service or a container
/// may not know the working directory, in which a relative path starts.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Returns the absolute form of a destination that a user has named.
///
/// # Errors
/// When it starts with `SCHEME://` or `USER@HOST:`. Writing there would make a local directory of
/// that name, which its user would take for a remote copy. Also when it is `-`.
pub fn destination(path: PathBuf) -> Result<PathBuf, String> {
    let text = path.to_string_lossy();
    if text == "-" {
        return Err("this command does not write to standard output; name a path, or ./- for a file of that name".to_owned());
    }
    let is_remote = text.split_once(':').is_some_and(|(start, rest)| {
        !start.contains('/') && (rest.starts_with("//") || start.contains('@'))
    });
    if is_remote {
        return Err("it looks remote, and this command writes only local files; name a local path and copy the result with a tool such as rclone or rsync, or put ./ before it if it is local".to_owned());
    }
    std::path::absolute(path).map_err(|error| error.to_string())
}

/// Gives something that root has just created to the owner of the directory that it is in. That
/// owner is usually a service's user, who could not use it otherwise.
///
/// # Errors
/// When either cannot be examined, or the owner cannot be changed.
pub fn inherit_owner(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|it| *it != Path::new(""));
    let parent = fs::metadata(parent.unwrap_or(Path::new(".")))?;
    match fs::symlink_metadata(path)?.uid() == 0 && parent.uid() != 0 {
        true => lchown(path, Some(parent.uid()), Some(parent.gid())),
        false => Ok(()),
    }
}

/// Creates a directory and its missing parents with `mode`. See [`inherit_owner`].
///
/// # Errors
/// When one cannot be created.
pub fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    // Behind a `..`, a directory that exists can look as if it did not.
    let is_missing = |it: &&Path| it.file_name().is_some() && !it.exists();
    let missing = Vec::from_iter(path.ancestors().take_while(is_missing));
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(mode).create(path)?;
    let mut created = missing.into_iter().rev().filter(|it| it.exists());
    created.try_for_each(inherit_owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dash_is_not_taken_for_a_file_name() {
        assert!(destination("-".into()).is_err());
        assert!(destination("./-".into()).is_ok());
    }

    #[test]
    fn destination_refuses_only_what_looks_remote() {
        for remote in [
            "s3://bucket/path",
            "file:///srv",
            "ops@vault:/srv",
            "ops@[::1]:b",
        ] {
            assert!(destination(remote.into()).is_err(), "{remote}");
        }
        for local in [
            "./s3://bucket",
            "./ops@vault:b",
            "at-04:30",
            "a@b",
            "/srv/a@b:c",
        ] {
            assert!(
                destination(local.into()).is_ok_and(|it| it.is_absolute()),
                "{local}"
            );
        }
    }
}
