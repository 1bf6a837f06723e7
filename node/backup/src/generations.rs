//! A directory of generations. Each is a backup of its own, in a subdirectory such as
//! `000007-20260301T043000Z`. The number gives the order, since a clock can go back.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::{Directory, Manifest};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

#[derive(Debug)]
pub struct Generation {
    pub directory: Directory,
    number: u64,
    started: Timestamp,
    manifest: Option<Manifest>,
}

impl Generation {
    /// Returns the manifest, or else its spare; `None` if neither can be read.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// Returns the time at which its first run began.
    #[must_use]
    pub fn started_ms(&self) -> u64 {
        self.started.as_millisecond().unsigned_abs()
    }

    /// Returns the time since its start. A start in the future counts too, or one run with a wrong
    /// clock would stop the rotation for years.
    #[must_use]
    pub(crate) fn age(&self) -> Duration {
        Timestamp::now().duration_since(self.started).unsigned_abs()
    }
}

/// Returns the number and the start of the generation with this `name`, if it is one's.
pub(crate) fn parse_name(name: &std::ffi::OsStr) -> Option<(u64, Timestamp)> {
    let (number, time) = name.to_str()?.split_once('-')?;
    let time = DateTime::strptime(TIME_FORMAT, time).ok()?;
    Some((number.parse().ok()?, Offset::UTC.to_timestamp(time).ok()?))
}

/// Returns the generations in `path`, oldest first.
pub fn list(path: &Path) -> io::Result<Vec<Generation>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if let Some((number, started)) = parse_name(&entry.file_name()) {
            let directory = Directory::at(&entry.path());
            all.push(Generation {
                manifest: Manifest::load_either(&directory),
                directory,
                number,
                started,
            });
        }
    }
    all.sort_by_key(|it| (it.number, it.started));
    Ok(all)
}

/// Returns the path of a generation that starts now, after the `newest` in `path`.
#[must_use]
pub(crate) fn next(path: &Path, newest: Option<&Generation>) -> PathBuf {
    let number = newest.map_or(1, |it| it.number.saturating_add(1));
    let time = Timestamp::now().strftime(TIME_FORMAT);
    path.join(format!("{number:06}-{time}"))
}
