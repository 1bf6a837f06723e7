//! The space that is set aside for a start on a full disk.

use std::io;

use crate::error::OpenError;
use crate::files::Files;

const RESERVE: &str = "reserve";
/// The file with which [`check_room`] tests an allocation.
const PROBE: &str = "reserve.tmp";

/// Runs `open`. If the disk is full, frees the reserve and runs it again. Otherwise, sets a missing
/// reserve aside, from the space that `open` has left.
pub(crate) fn with_reserve<T>(
    files: &dyn Files,
    reserve_bytes: u64,
    open: impl Fn() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    let opened = match open() {
        Err(error) if error.is_disk_full() && files.open(RESERVE).is_ok() => {
            tracing::error!("the disk is full; starting with the reserved space; make room");
            files
                .release(RESERVE)
                .map_err(files.failed("remove", RESERVE))?;
            return open();
        }
        opened => opened?,
    };
    if reserve_bytes > 0 && files.open(RESERVE).is_err() {
        // The reserve must not take the room that the node needs to run.
        let set_aside = files.create(RESERVE).and_then(|file| {
            file.reserve(reserve_bytes + reserve_bytes / 2)?;
            file.set_size(reserve_bytes)?;
            file.sync()?;
            files.sync_dir("")
        });
        if let Err(error) = set_aside {
            tracing::warn!(%error, bytes = reserve_bytes, "no space could be set aside for starting on a full disk; make room");
            files.release(RESERVE).ok();
        }
    }
    Ok(opened)
}

/// Refuses to start with less room than half the reserve. This is checked before any write, since
/// each start that ran out of space half-way would leave a segment behind.
pub(crate) fn check_room(files: &dyn Files, reserve_bytes: u64) -> Result<(), OpenError> {
    let needed_bytes = reserve_bytes / 2;
    // If the free space is unknown, the first write shows whether there is enough.
    let free_bytes = files.space().map_or(u64::MAX, |space| space.free_bytes);
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    // Root may use some of the blocks that do not count as free. Only an allocation tells how many.
    let allocated = files.create(PROBE).and_then(|it| it.reserve(needed_bytes));
    files.release(PROBE).ok();
    allocated.map_err(|_| {
        let what =
            format!("the disk is full: {free_bytes} bytes are free, a start needs {needed_bytes}");
        let error = io::Error::new(io::ErrorKind::StorageFull, what);
        OpenError::io("start", files.path("").display(), error)
    })
}
