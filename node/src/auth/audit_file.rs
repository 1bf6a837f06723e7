//! The files of the audit log. Everything here blocks.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::limits;

/// Returns the file that was current `age` rotations ago.
fn rotated(path: &Path, age: usize) -> PathBuf {
    match age {
        0 => path.to_owned(),
        _ => path.with_added_extension(age.to_string()),
    }
}

/// Appends whole lines, and syncs the file if asked to. The file is reopened each time, so another
/// program can move it away without telling the node.
pub(super) fn append_lines(path: &Path, lines: &str, sync: bool) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.len() >= limits::AUDIT_FILE_BYTES_MAX) {
        for age in (1..limits::AUDIT_FILES_MAX).rev() {
            match fs::rename(rotated(path, age - 1), rotated(path, age)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                renamed => renamed?,
            }
        }
    }
    let mut file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    let length = file.metadata()?.len();
    let mut last = *b"\n";
    match length.checked_sub(1) {
        Some(position) => file.read_exact_at(&mut last, position)?,
        None => File::open(path.with_file_name("."))?.sync_all()?,
    }
    // A power cut can leave a partial line, so start the next one on a new line.
    let separator = if last == *b"\n" { "" } else { "\n" };
    let written = write!(file, "{separator}{lines}")
        .and_then(|()| if sync { file.sync_data() } else { Ok(()) });
    written.inspect_err(|_| drop(file.set_len(length)))
}

/// Returns the last lines, oldest first: at most `count`, and at most a page.
pub(super) fn last_lines(path: &Path, count: usize) -> io::Result<Vec<String>> {
    let mut bytes = Vec::new();
    for age in 0..2 {
        let file = match File::open(rotated(path, age)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let (length, room) = (file.metadata()?.len(), limits::PAGE_BYTES_MAX - bytes.len());
        let mut end = vec![0; room.min(length.try_into().unwrap_or(room))];
        let start = length - end.len() as u64;
        file.read_exact_at(&mut end, start)?;
        bytes.splice(..0, end);
    }
    // If the page is full, its first line may be truncated, so skip that line.
    let torn = usize::from(bytes.len() == limits::PAGE_BYTES_MAX);
    let text = String::from_utf8_lossy(&bytes);
    let older = text.lines().count().saturating_sub(count).max(torn);
    Ok(text.lines().skip(older).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_bounded_and_the_tail_spans_a_rotation() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        for round in 0..10 {
            let file = File::options()
                .append(true)
                .create(true)
                .open(&path)
                .expect("opened");
            file.set_len(limits::AUDIT_FILE_BYTES_MAX - 1)
                .expect("a torn line of zeros");
            append_lines(&path, &format!("last {round}\n"), false).expect("written");
            append_lines(&path, "first\n", true).expect("written");
        }
        assert_eq!(
            fs::read_dir(&dir).expect("listed").count(),
            limits::AUDIT_FILES_MAX
        );
        assert_eq!(last_lines(&path, 100).expect("read"), ["last 9", "first"]);
        assert_eq!(last_lines(&path, 1).expect("read"), ["first"]);
    }
}
