//! The allocator's arena for the past.
//!
//! jemalloc keeps freed memory for some seconds, and only for the arena that it came from. No budget counts
//! it. So all work on the past uses arena 0, in which each step reuses what the last has freed.

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
use tikv_jemalloc_ctl::{Access, AsName as _, Name};

pub(crate) fn in_fold_arena<T>(work: impl FnOnce() -> T) -> T {
    with_setting("thread.arena\0", 0_u32, work)
}

/// Returns the arena's freed memory to the kernel, for work that allocates in another one.
pub(crate) fn purge_fold_arena() {
    with_setting("arena.0.dirty_decay_ms\0", 0_isize, || ());
}

/// Runs `work` with another value of a setting. If jemalloc refuses that, the work only takes more memory.
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
fn with_setting<V, T>(name: &str, value: V, work: impl FnOnce() -> T) -> T
where
    Name: Access<V>,
{
    let before = name.name().read();
    let _ = name.name().write(value);
    let result = work();
    let _ = before.and_then(|before| name.name().write(before));
    result
}

#[cfg(not(all(feature = "jemalloc", target_os = "linux")))]
fn with_setting<V, T>(_name: &str, _value: V, work: impl FnOnce() -> T) -> T {
    work()
}
