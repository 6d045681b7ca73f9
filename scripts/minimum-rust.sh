#!/usr/bin/env bash
# Type-checks the workspace with the Rust that Cargo.toml names as its minimum. That compiler comes
# from conda-forge where micromamba is installed, and otherwise from rustup.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh

work=$(realpath -m "${CARGO_TARGET_DIR:-target}/minimum-rust")
if command -v micromamba >/dev/null; then
  toolchain=$work/$rust_version
  [[ -x $toolchain/bin/cargo ]] ||
    micromamba create -q -y -p "$toolchain" --override-channels -c conda-forge "rust=$rust_version"
  # That compiler links with conda-forge's gcc, which is in the same directory.
  PATH=$toolchain/bin:$PATH
else
  command -v rustup >/dev/null || missing+=("rustup or micromamba, to install Rust $rust_version: https://rustup.rs")
  all_there
  rustup toolchain install "$rust_version" --profile minimal
  export RUSTUP_TOOLCHAIN=$rust_version
fi

found=$(rustc --version)
echo "$found"
[[ $found == "rustc $rust_version"[.\ ]* ]] || { echo "minimum-rust.sh: that is not Rust $rust_version" >&2; exit 1; }
cargo check --locked --workspace --all-targets --keep-going --target-dir "$work/target"
