//! The Python interpreter for the tests that run a Python program.

use std::path::PathBuf;

/// The interpreter in the virtual environment that `scripts/test` makes, if it exists.
pub(crate) fn interpreter() -> Option<PathBuf> {
    let own = std::env::current_exe().expect("a test has a binary");
    own.ancestors()
        .map(|directory| directory.join("python/bin/python"))
        .find(|python| python.is_file())
}
