name: Test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
env:
  # A newer clippy can have new warnings.
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN"
      # Inside the tests' user namespaces, root has no special access to the runner's files.
      - run: chmod o+x "$HOME"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN"
      - run: scripts/demo
      - run: scripts/test
  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/install packages
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/test.d/check-packages workflows build docker
