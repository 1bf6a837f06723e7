//! Writes that bypass the page cache (D98).
//!
//! Linux drops the cached pages of a range when it is written directly, so readers still see the new
//! bytes. If it cannot drop them, it writes through the cache, or fails the next sync.

use super::BLOCK_BYTES;
use memmap2::{Advice, MmapMut};
use rustix::fs::{AtFlags, OFlags, StatxFlags};
use std::cell::RefCell;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;

/// The size of a huge page, and the most bytes of one system call.
const BUFFER_BYTES: usize = 2 << 20;

thread_local! {
    /// The memory from which this thread writes directly. It is mapped at the first such write.
    static BUFFER: RefCell<Option<MmapMut>> = const { RefCell::new(None) };
}

/// Whether `file` takes direct writes of whole blocks. Linux tells that since version 6.1.
pub(super) fn is_supported(file: &fs::File) -> bool {
    rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).is_ok_and(|found| {
        // The alignments are 0 where direct writes are unsupported, or the kernel does not tell.
        [found.stx_dio_offset_align, found.stx_dio_mem_align]
            .iter()
            .all(|alignment| BLOCK_BYTES.is_multiple_of(*alignment as usize))
    })
}

/// Writes the concatenation of `parts`, which are whole blocks, at the start of a block.
pub(super) fn write(file: &fs::File, parts: &[&[u8]], position: u64) -> io::Result<()> {
    BUFFER.with_borrow_mut(|mapped| {
        let mapped = match mapped {
            Some(mapped) => mapped,
            None => mapped.insert(map_buffer()?),
        };
        let start = mapped.as_ptr().align_offset(BUFFER_BYTES);
        let buffer = &mut mapped[start..start + BUFFER_BYTES];
        rustix::fs::fcntl_setfl(file, OFlags::DIRECT)?;
        let written = write_through(buffer, file, parts, position);
        rustix::fs::fcntl_setfl(file, OFlags::empty())?;
        written
    })
}

/// Maps memory that contains an aligned buffer.
fn map_buffer() -> io::Result<MmapMut> {
    let mapped = MmapMut::map_anon(2 * BUFFER_BYTES)?;
    // A disk takes one contiguous piece faster than hundreds of pages. This is only advice.
    mapped.advise(Advice::HugePage).ok();
    Ok(mapped)
}

fn write_through(
    buffer: &mut [u8],
    file: &fs::File,
    parts: &[&[u8]],
    mut position: u64,
) -> io::Result<()> {
    let mut filled = 0;
    for mut part in parts.iter().copied() {
        while !part.is_empty() {
            if filled == buffer.len() {
                file.write_all_at(buffer, position)?;
                position += filled as u64;
                filled = 0;
            }
            filled += part.read(&mut buffer[filled..])?;
        }
    }
    file.write_all_at(&buffer[..filled], position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_of_any_size_replace_what_a_reader_has_cached() {
        let sizes = [
            0,
            BUFFER_BYTES - BLOCK_BYTES,
            BUFFER_BYTES,
            2 * BUFFER_BYTES,
        ];
        for length in sizes.map(|size| size + BLOCK_BYTES) {
            let file = tempfile::NamedTempFile::new().expect("a file");
            if !is_supported(file.as_file()) {
                return;
            }
            fs::write(file.path(), vec![0; BLOCK_BYTES + length]).expect("written");
            let bytes: Vec<u8> = (0_u32..).flat_map(u32::to_le_bytes).take(length).collect();
            let parts: Vec<&[u8]> = bytes.chunks(100_001).collect();
            write(file.as_file(), &parts, BLOCK_BYTES as u64).expect("written");
            // The file takes unaligned writes again.
            file.as_file().write_all_at(b"x", 1).expect("written");
            let found = fs::read(file.path()).expect("readable");
            assert_eq!(found[..3], *b"\0x\0");
            assert!(found[BLOCK_BYTES..] == bytes, "{length} bytes");
        }
    }

    #[test]
    fn a_file_in_memory_takes_no_direct_writes() {
        let file = rustix::fs::memfd_create("file", rustix::fs::MemfdFlags::empty());
        assert!(!is_supported(&file.expect("a file").into()));
    }
}
