//! The program's allocator, and its count of the memory in use.

pub(crate) use chosen::COUNTER;

/// jemalloc. Most of a node's memory is freed out of order, and not by the thread that
/// allocated it, which makes glibc's allocator slow.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
mod chosen {
    use huntlog_node::platform::{Allocator, MemoryUse};
    use tikv_jemalloc_ctl::{Access as _, AsName as _, arenas, epoch, stats};

    #[global_allocator]
    static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

    /// jemalloc's options: unused memory goes back to the system after three seconds instead of ten.
    /// A shorter time costs page faults under load. They are in the source because `cargo install`
    /// ignores `.cargo/config.toml`. `_RJEM_MALLOC_CONF` overrides them at run time.
    #[expect(unsafe_code, reason = "jemalloc finds its options by this name")]
    // SAFETY: jemalloc declares the symbol as a weak pointer to a C string, for programs to define.
    #[unsafe(export_name = "_rjem_malloc_conf")]
    static ALLOCATOR_OPTIONS: &[u8; 20] = b"dirty_decay_ms:3000\0";

    pub(crate) const COUNTER: Allocator = Allocator {
        memory_use: || memory_use().expect("jemalloc is built with statistics"),
        release_memory,
    };

    fn memory_use() -> tikv_jemalloc_ctl::Result<MemoryUse> {
        // jemalloc updates its statistics only when it is asked to.
        epoch::advance()?;
        let allocated = stats::allocated::read()? as u64;
        let active = stats::active::read()? as u64;
        let metadata = stats::metadata::read()? as u64;
        let resident = stats::resident::read()? as u64;
        // The active pages have gaps, such as those of a deleted hunt. New state fills most gaps,
        // so an eighth of the pages counts as free if it is not allocated.
        let used = allocated.max(active - active / 8);
        Ok(MemoryUse {
            used_bytes: used + metadata,
            idle_bytes: resident.saturating_sub(active + metadata),
        })
    }

    /// An arena returns its unused pages at once when its decay time is set to 0.
    fn release_memory() {
        for arena in 0..arenas::narenas::read().unwrap_or(0) {
            let setting = format!("arena.{arena}.dirty_decay_ms\0");
            let setting = setting.as_str().name();
            // An arena that was never used has no settings.
            let Ok::<isize, _>(decay_ms) = setting.read() else {
                continue;
            };
            let _ = setting.write(0_isize);
            let _ = setting.write(decay_ms);
        }
    }
}

/// The system's allocator, with a count of the bytes that it was asked for.
#[cfg(not(all(feature = "jemalloc", target_os = "linux")))]
mod chosen {
    use std::alloc::System;

    use cap::Cap;
    use huntlog_node::platform::{Allocator, MemoryUse};

    #[global_allocator]
    static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

    pub(crate) const COUNTER: Allocator = Allocator {
        memory_use,
        release_memory,
    };

    fn memory_use() -> MemoryUse {
        // The state consists of small blocks, each of which the system rounds up and gives a header.
        let allocated = ALLOCATOR.allocated() as u64;
        MemoryUse {
            used_bytes: allocated + allocated / 4,
            idle_bytes: 0,
        }
    }

    /// glibc keeps freed memory for the thread that allocated it, so no other could reuse it.
    fn release_memory() {
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        #[expect(unsafe_code, reason = "rustix has no form of this call")]
        // SAFETY: the call touches only memory that is free.
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
