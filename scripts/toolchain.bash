# shellcheck shell=bash
# Checks for the tools of a build, so that a missing one is named before the build starts.

has() { command -v "$1" >/dev/null; }

# lacks WHAT: ends the script.
lacks() {
    echo "scripts/${0##*/} needs $1" >&2
    exit 1
}

require_toolchain() {
    local needed found compiler
    [[ $(uname) == Linux ]] || lacks "Linux"
    needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    if ! has cargo || ! found=$("${RUSTC:-rustc}" --version); then
        lacks "Rust $needed or later, with cargo; see https://rustup.rs"
    fi
    read -r _ found _ <<<"$found"
    [[ $(printf '%s\n' "$needed" "$found" | sort -V | sed -n 1p) == "$needed" ]] ||
        lacks "Rust $needed or later, but this is $found; run: rustup update"
    read -r compiler _ <<<"${CC:-cc}"
    has "$compiler" || lacks "a C compiler, but there is no $compiler; install gcc or clang"
}
