//! Tools, earlier releases and environment variables that a test finds on its host.

use std::path::{Path, PathBuf};

#[expect(clippy::print_stdout, reason = "a test that is skipped says why")]
pub(crate) fn is_possible(reason: Option<&str>) -> bool {
    if let Some(reason) = reason {
        println!("skipped: {reason}");
    }
    reason.is_none()
}

pub(crate) fn repository() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("it is in the repository").to_owned()
}

/// The path of the recorded hunt, if one is given.
pub(crate) fn recorded_hunt() -> Option<PathBuf> {
    std::env::var_os("TEST_RECORDED_HUNT").map(Into::into)
}

/// Returns the binary of the release `name`, if `scripts/upgrade NAME` has built it.
pub(crate) fn old_release(name: &str) -> Option<PathBuf> {
    let mut releases = include_str!("../../../../scripts/releases").lines();
    let release = releases.find_map(|line| line.strip_prefix(name));
    let (commit, _level) = release?.trim().split_once(' ')?;
    let own = std::env::current_exe().expect("this test");
    let target = own.ancestors().find(|dir| dir.join("upgrade").is_dir())?;
    let node = target.join(format!("upgrade/{commit}/target/release/huntlog-node"));
    node.is_file().then_some(node)
}

/// The name of the first release with the feature level before the latest.
pub(crate) fn previous_release() -> String {
    let version = huntlog_machine::release_of(huntlog_machine::LATEST_LEVEL - 1);
    format!("v{}", version.expect("a release"))
}

/// The path of libfaketime, which shifts a process's clock. Prints why a test is skipped without it.
pub(crate) fn libfaketime() -> Option<String> {
    let entries = std::fs::read_dir("/usr/lib").ok()?.flatten();
    let mut paths = entries.map(|entry| entry.path().join("faketime/libfaketime.so.1"));
    let found = paths.find(|library| library.is_file());
    is_possible(found.is_none().then_some("there is no libfaketime"));
    found.map(|library| library.display().to_string())
}

/// The number in the environment variable `name`.
pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// The Python interpreter in the virtual environment that `scripts/test` makes, if it exists.
pub(crate) fn interpreter() -> Option<PathBuf> {
    let own = std::env::current_exe().expect("a test has a binary");
    own.ancestors()
        .map(|directory| directory.join("python/bin/python"))
        .find(|python| python.is_file())
}
