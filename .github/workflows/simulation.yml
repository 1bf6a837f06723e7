name: Simulation
on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN"
      # Each run takes new seeds, and a re-run repeats them.
      - run: scripts/soak 3000 "$((GITHUB_RUN_NUMBER * 3000))" "$(nproc)"
      - run: scripts/prove --jobs "$(nproc)"
        if: ${{ !cancelled() }}
