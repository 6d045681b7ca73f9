# Builds the packages of a tag for amd64 and arm64, tests them, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    name: packages, ${{ matrix.architecture }}
    # Native runners, because profile-guided optimisation runs the program that it builds.
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    strategy:
      matrix:
        include:
          - architecture: amd64
            runner: ubuntu-24.04
          - architecture: arm64
            runner: ubuntu-24.04-arm
    steps:
      - uses: actions/checkout@v4
      - name: The tag names the version in Cargo.toml
        run: test "$GITHUB_REF_NAME" = "v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: e2e/go.sum
      - name: Tools
        run: |
          rustup toolchain install 1.95 --profile minimal --component llvm-tools
          rustup default 1.95
          sudo apt-get update
          sudo apt-get install -y ca-certificates tzdata debootstrap debian-archive-keyring
      - name: Lint and render the chart
        run: make chart
      - name: Build
        run: make packages
      - name: Tier 1 of etcd's suite
        run: scripts/etcd-e2e-compat.sh --binary "$PWD/target/optimised/rusd" --tier 1
      - name: Install each package
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make installs
      - name: Upload the chart only once
        if: matrix.architecture != 'amd64'
        run: rm target/packages/rusd-*.tgz
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: target/packages/rusd*
          if-no-files-found: error

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
      - name: Checksums
        run: sha256sum rusd* >SHA256SUMS
      - name: Draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes rusd* SHA256SUMS
