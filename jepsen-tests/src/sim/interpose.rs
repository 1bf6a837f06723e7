//! The simulation's replacement for the process's clocks and source of randomness.
//!
//! All code gets the time and random bytes from the C library, for example for deadlines,
//! `HashMap` seeds, election time-outs and UUIDs. The definitions below replace those of
//! the C library when the program is linked. Outside a simulation they pass every call on
//! to the kernel.

#![expect(
    unsafe_code,
    reason = "the C library's functions are C's, and take pointers"
)]

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::random::mix;

/// The start of simulated monotonic time. It is far from zero, so that code can subtract
/// from the current time.
const MONOTONIC_START: Duration = Duration::from_secs(100_000);
/// The start of simulated wall clocks: 2030, far from the real time.
const WALL_START_SECONDS: i64 = 1_893_456_000;

static SIMULATED: AtomicBool = AtomicBool::new(false);
static RANDOM: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Whether [`monotonic`] is running, to detect recursive calls.
    static READING: Cell<bool> = const { Cell::new(false) };
    /// The world's time, which clocks show while no host is running.
    static WORLD: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The time that has passed while no machine ran, in milliseconds.
    static SKIPPED_MS: Cell<i64> = const { Cell::new(0) };
    /// The offset of the running host's wall clock, in milliseconds; positive when it is
    /// ahead.
    static WALL_AHEAD_MS: Cell<i64> = const { Cell::new(0) };
}

/// Turns this process into a simulation, irreversibly. Clocks then advance only with simulated
/// time, and all randomness is derived from `seed`.
pub(super) fn begin(seed: u64) {
    RANDOM.store(mix(seed), Ordering::SeqCst);
    SIMULATED.store(true, Ordering::SeqCst);
}

/// Sets the time that clocks show while no host is running.
pub(super) fn set_world_time(elapsed: Duration) {
    WORLD.set(elapsed);
}

/// Moves the true time and all wall clocks forward, but no monotonic clock.
pub(super) fn skip_time(time: Duration) {
    SKIPPED_MS.set(SKIPPED_MS.get() + i64::try_from(time.as_millis()).expect("some days"));
}

/// Returns the time that a right wall clock shows, in milliseconds since 1970.
pub(super) fn true_time_ms() -> u64 {
    let elapsed_ms = i64::try_from(WORLD.get().as_millis()).expect("a short run");
    (1_000 * WALL_START_SECONDS + SKIPPED_MS.get() + elapsed_ms).unsigned_abs()
}

/// Returns what the running host's wall clock would show if nobody had set it.
pub(super) fn unset_wall_ms() -> u64 {
    let elapsed_ms = i64::try_from((monotonic() - MONOTONIC_START).as_millis());
    (1_000 * WALL_START_SECONDS + SKIPPED_MS.get() + elapsed_ms.expect("a short run"))
        .unsigned_abs()
}

/// Sets the offset of the wall clock for the host that runs next, in milliseconds.
pub(super) fn set_wall_ahead_ms(ahead_ms: i64) {
    WALL_AHEAD_MS.set(ahead_ms);
}

/// Reads the simulated monotonic clock: the running host's, or the world's if no host runs.
fn monotonic() -> Duration {
    if READING.replace(true) {
        // This is a recursive call: Tokio reads the system clock when its own clock is not
        // paused. Asking Tokio again would recurse for ever.
        return MONOTONIC_START + WORLD.get();
    }
    let now = if tokio::runtime::Handle::try_current().is_ok() {
        since_zero(tokio::time::Instant::now().into_std())
    } else {
        MONOTONIC_START + WORLD.get()
    };
    READING.set(false);
    now
}

fn since_zero(moment: std::time::Instant) -> Duration {
    // SAFETY: on Linux an `Instant` is a plain count of seconds and nanoseconds,
    // for which all zeros is a valid value.
    let zero: std::time::Instant = unsafe { std::mem::zeroed() };
    moment.duration_since(zero)
}

/// `clock_gettime(2)`.
///
/// # Safety
/// `time` must be valid for a write, as the C function demands.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn clock_gettime(
    clock: libc::clockid_t,
    time: *mut libc::timespec,
) -> libc::c_int {
    if !SIMULATED.load(Ordering::Relaxed) {
        // SAFETY: the arguments are the caller's.
        let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
        return i32::try_from(result).unwrap_or(-1);
    }
    let mut now = monotonic();
    if clock == libc::CLOCK_REALTIME {
        now -= MONOTONIC_START;
    }
    let mut seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let mut nanos = i64::from(now.subsec_nanos());
    if clock == libc::CLOCK_REALTIME {
        let ahead_ms = SKIPPED_MS.get() + WALL_AHEAD_MS.get();
        seconds += WALL_START_SECONDS + ahead_ms.div_euclid(1000);
        nanos += ahead_ms.rem_euclid(1000) * 1_000_000;
        seconds += nanos / 1_000_000_000;
        nanos %= 1_000_000_000;
    }
    // SAFETY: the caller guarantees that `time` is valid for a write.
    unsafe {
        (*time).tv_sec = seconds;
        (*time).tv_nsec = nanos;
    }
    0
}

/// `getrandom(2)`.
///
/// # Safety
/// `buffer` must be valid for `length` bytes, as the C function demands.
#[unsafe(no_mangle)]
pub(super) unsafe extern "C" fn getrandom(
    buffer: *mut libc::c_void,
    length: libc::size_t,
    flags: libc::c_uint,
) -> libc::ssize_t {
    if !SIMULATED.load(Ordering::Relaxed) {
        // SAFETY: the arguments are the caller's.
        let result = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return isize::try_from(result).unwrap_or(-1);
    }
    // SAFETY: the caller guarantees that `buffer` is valid for `length` bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        let word = RANDOM.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        chunk.copy_from_slice(&mix(word).to_le_bytes()[..chunk.len()]);
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}
