# shellcheck shell=bash
# Checks for the tools of a build, so that a missing one is named before the build starts.
# This file, scripts/demo and the default of scripts/test must work with the bash 3.2 and BSD tools of macOS.

has() { command -v "$1" >/dev/null; }

# lacks WHAT: ends the script.
lacks() {
    echo "$0 needs $1" >&2
    exit 1
}

# absolute PATH: macOS has no realpath before version 13.
absolute() { if [[ $1 == /* ]]; then echo "$1"; else echo "$PWD/$1"; fi; }

# use_package_tools TARGET: finds the tools that `.ci/install packages` has put into a build directory.
use_package_tools() { PATH=$1/package-tools/python/bin:$PATH:$1/package-tools/bin:/usr/sbin; }

# use_grpc_tools TARGET: finds and requires the tools of scripts/test.d/grpc-clients.
use_grpc_tools() {
    local tool
    PATH=$1/go/bin:$PATH:$1/haproxy/usr/sbin
    for tool in go haproxy javac mvn npm protoc jepsen-tests/browser/node_modules/.bin/biome "$1/python/bin/python"; do
        has "$tool" || lacks "$tool for the gRPC clients; run .ci/install and .ci/install grpc"
    done
}

# Puts rustc's heap into huge pages, where the kernel gives them only on request. In a virtual machine,
# that saves 8 % of the CPU time for the node's crate. The nodes' jemalloc does not read this variable.
compile_with_huge_pages() {
    if grep -qsF '[madvise]' /sys/kernel/mm/transparent_hugepage/enabled; then
        export MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always}
    fi
}

require_toolchain() {
    local needed found compiler
    [[ $(uname) == Linux || $(uname) == Darwin ]] || lacks "Linux or macOS"
    needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    if ! has cargo || ! found=$("${RUSTC:-rustc}" --version); then
        lacks "Rust $needed or later, with cargo; see https://rustup.rs"
    fi
    read -r _ found _ <<<"$found"
    [[ $(printf '%s\n' "$needed" "$found" | sort -t . -k 1,1n -k 2,2n | sed -n 1p) == "$needed" ]] ||
        lacks "Rust $needed or later, but this is $found; run: rustup update"
    read -r compiler _ <<<"${CC:-cc}"
    has "$compiler" || lacks "a C compiler, but there is no $compiler; install gcc or clang"
}
