//! Tools, earlier releases and environment variables that a test finds on its host.

use std::path::PathBuf;

/// Fails the test if something that it needs is `missing`. An early return would count as a pass.
#[track_caller]
pub(crate) fn require(missing: Option<&str>) {
    if let Some(reason) = missing {
        panic!("this test cannot run here: {reason}");
    }
}

/// The path of the recorded hunt.
pub(crate) fn recorded_hunt() -> PathBuf {
    let path = std::env::var_os("TEST_RECORDED_HUNT");
    path.expect("this test needs TEST_RECORDED_HUNT").into()
}

/// Finds `file` in the build directory.
fn in_target(file: &str) -> Option<PathBuf> {
    let own = std::env::current_exe().expect("a test has a binary");
    let mut places = own.ancestors().map(|dir| dir.join(file));
    places.find(|place| place.is_file())
}

const RELEASES: &str = include_str!("../../../../scripts/releases");

/// Returns the node's binary of the release `name`.
pub(crate) fn old_release(name: &str) -> PathBuf {
    let mut releases = RELEASES.lines();
    let release = releases.find_map(|line| line.strip_prefix(name)?.trim().split_once(' '));
    let (commit, _level) = release.expect("a known release");
    in_target(&format!("upgrade/{commit}/target/release/huntlog-node")).unwrap_or_else(|| {
        panic!("this test needs {name}, which `scripts/test.d/build-release {name}` builds")
    })
}

/// The feature level of the last release. Every level up to it has fixtures.
pub(crate) fn released_level() -> u32 {
    let level = RELEASES.split_whitespace().next_back();
    level.and_then(|it| it.parse().ok()).expect("a level")
}

/// The feature level of [`previous_release`].
pub(crate) fn previous_level() -> u32 {
    let line = RELEASES
        .lines()
        .find(|it| it.starts_with(previous_release()));
    let level = line.and_then(|it| it.rsplit(' ').next()?.parse().ok());
    level.expect("a level")
}

/// The name of the last release before this version.
pub(crate) fn previous_release() -> &'static str {
    let names = RELEASES.lines().filter_map(|line| line.split(' ').next());
    names
        .rev()
        .find(|name| *name != concat!("v", env!("CARGO_PKG_VERSION")))
        .expect("an earlier release")
}

/// The path of libfaketime, which shifts a process's clock.
pub(crate) fn libfaketime() -> String {
    let entries = std::fs::read_dir("/usr/lib").expect("readable").flatten();
    let mut paths = entries.map(|entry| entry.path().join("faketime/libfaketime.so.1"));
    let found = paths.find(|library| library.is_file());
    found
        .expect("this test needs libfaketime")
        .display()
        .to_string()
}

/// The number in the environment variable `name`.
pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// The Python interpreter of the tests' virtual environment.
pub(crate) fn interpreter() -> PathBuf {
    in_target("python/bin/python")
        .expect("this test needs `jepsen-tests/python/environment target/python`")
}
