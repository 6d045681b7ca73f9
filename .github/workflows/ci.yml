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
    name: nightly, ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: etcd 3.5 suite
            run: scripts/etcd-e2e-compat.sh --tier 6
          - name: etcd 3.6 suite
            run: scripts/etcd-e2e-compat.sh --suite 3.6
          - name: etcd 3.7 suite
            run: scripts/etcd-e2e-compat.sh --suite 3.7
          - name: fault tests
            run: |
              make kill
              make chaos
              make swap-test
              make e2e-run NAME=heal
              make sim SEEDS=2000
              make sim SEED=3000000 SEEDS=2000
              make fuzz SECONDS=60
              as_root scripts/setup.sh versus SEEDS=50
              as_root make random-ops SEEDS=200
              as_root scripts/setup.sh power-cut
          - name: deployment tests
            run: |
              cargo build --profile quick --locked
              scripts/etcd-e2e-compat.sh --build-only
              as_root make deploy-test
          - name: packages
            run: |
              rustup component add llvm-tools
              sudo apt-get update && sudo apt-get install -y debootstrap systemd-container
              scripts/setup.sh packages
              as_root make installs operations
          - name: minimum Rust version
            run: |
              version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
              rustup toolchain install "$version" --profile minimal
              cargo "+$version" check --locked --workspace --all-targets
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
      - name: ${{ matrix.name }}
        run: |
          as_root() { sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"; }
          ${{ matrix.run }}
