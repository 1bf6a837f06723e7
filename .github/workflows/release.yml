name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
env:
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # The maintainer of the Debian packages. Set both variables in the repository's settings.
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/install packages
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/package
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/test.d/check-packages tarball wheel arm reload needrestart containers
        env:
          CHECK_PACKAGES: target/packages
      - run: .ci/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
