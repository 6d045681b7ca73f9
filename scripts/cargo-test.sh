#!/usr/bin/env bash
# Runs `cargo test --locked` with these arguments, and fails if no test ran. Cargo succeeds when a
# filter matches nothing, which hides a misspelt or outdated name.
set -euo pipefail

output=$(mktemp)
trap 'rm -f "$output"' EXIT
cargo test --locked "$@" | tee "$output"
if ! grep -Eq '^test result: ok\. [1-9][0-9]* passed' "$output"; then
  echo "no test matches: cargo test $*" >&2
  exit 1
fi
