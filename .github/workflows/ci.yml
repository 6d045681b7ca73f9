name: ci

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: e2e/go.sum
      - name: Rust
        run: |
          rustup toolchain install 1.95 --profile minimal --component clippy --component rustfmt
          rustup default 1.95
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: cargo-${{ runner.os }}-1.95-${{ hashFiles('Cargo.lock') }}
      - name: Linters, tests, tiers 1 and 2, short end-to-end tests
        run: .ci/run
      # Tier 3 is red only when it loses a test that e2e/ledger.tsv holds.
      - name: Tiers 1 to 3
        if: success() || failure()
        run: scripts/etcd-e2e-compat.sh --tier 1 --tier 2 --tier 3 --deadline 60s
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: e2e
          path: |
            e2e/out/logs
            e2e/out/report.json
            e2e/out/ci.log
          if-no-files-found: ignore

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: nightly, part ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        # A job may run for six hours, so each takes a part of the checks.
        part: [1, 2, 3, 4, 5, 6]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: e2e/go.sum
      - name: Rust
        run: |
          rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt,llvm-tools
          rustup default 1.95
      - name: etcd 3.4, for the mixed-version tests of the 3.5 suite
        run: |
          curl -fsSL https://github.com/etcd-io/etcd/releases/download/v3.4.45/etcd-v3.4.45-linux-amd64.tar.gz |
            tar -xz -C "$RUNNER_TEMP" --strip-components 1
      - name: Release check
        run: >-
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME"
          scripts/setup.sh release-check
          ARGS="--part ${{ matrix.part }}/${{ strategy.job-total }} --last-release $RUNNER_TEMP/etcd"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: release-check-${{ matrix.part }}
          path: |
            e2e/out/release/*/*.json
            e2e/out/release/*/*.log
          if-no-files-found: ignore

  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: |
          rustup toolchain install 1.95 --profile minimal
          rustup default 1.95
      - name: Advisories for rusd's crates
        run: make advisories

  upstream:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: e2e/go.sum
      - name: Rust
        run: |
          rustup toolchain install 1.95 --profile minimal
          rustup default 1.95
      - name: etcd's newest releases
        run: make upstream
        env:
          # A new etcd may need a newer Go.
          GOTOOLCHAIN: auto
