#!/usr/bin/env bash
# Runs a pinned version of a cargo subcommand, which it first installs below target/ if necessary.
# usage: scripts/cargo-tool.sh deny|auditable ARGUMENT…
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

case ${1:-} in
deny) version=0.19.0 ;;
auditable) version=0.7.8 ;;
*) echo "usage: scripts/cargo-tool.sh deny|auditable ARGUMENT…" >&2 && exit 2 ;;
esac
prefix=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}/cargo-tools/$1-$version")
if [[ ! -x $prefix/bin/cargo-$1 ]]; then
  # Compiling cargo-deny takes minutes. conda-forge has no cargo-auditable.
  if [[ $1 == deny ]] && command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$prefix" --override-channels -c conda-forge "cargo-deny=$version" >&2
  else
    # The caller's flags are meant for rusd.
    env -u RUSTFLAGS cargo install --quiet --locked --debug --root "$prefix" "cargo-$1@$version"
  fi
fi
# Not through cargo, which would prefer another version in its own directory.
exec "$prefix/bin/cargo-$1" "$@"
