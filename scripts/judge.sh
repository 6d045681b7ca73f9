#!/usr/bin/env bash
# Builds and runs the programs that judge rusd from outside; without a name it lists them.
#
#   scripts/judge.sh diff --seeds 20        one random history to rusd and etcd
#   scripts/judge.sh chaos --members 5      every fault at once; histories checked by porcupine
#   scripts/judge.sh kill -h                the flags of a judge
#
# RUSD_BIN (default: a quick build of this tree) is the server under judgement,
# ETCD_BIN (default: e2e/bin/etcd, built when absent) the reference. JUDGE_PORTS=FROM-TO bounds the
# ports that servers get (default 22000-32000).
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
need() { command -v "$1" >/dev/null || { echo "judge.sh: $1 is needed: $2" >&2; exit 2; }; }
need go "install Go 1.22 or later, https://go.dev/dl/"
mkdir -p "$root/e2e/bin"
(cd "$root/e2e" && go build -o bin/judge ./judge)
judge=$root/e2e/bin/judge
[ $# -gt 0 ] || exec "$judge"
name=$1
shift
for a in "$@"; do
	case $a in -h | -help | --help) exec "$judge" "$name" -h ;; esac
done

# Builds with and without failpoints share one directory and one file name, so each gets a copy of its own.
cargo_build() { # PROGRAM, NAME OF ITS COPY, OPTIONS
	need cargo "install Rust, https://rustup.rs"
	local out=${CARGO_TARGET_DIR:-$root/target}/quick
	(cd "$root" && cargo build --profile quick --locked "${@:3}" >&2) &&
		mkdir -p "$out/tested" && cp --remove-destination "$out/$1" "$out/tested/$2" && echo "$out/tested/$2"
}
go_build() { # PROGRAM, ITS PACKAGE IN ETCD
	if [ ! -x "$root/e2e/bin/$1" ]; then
		echo "building $1 3.5.17" >&2
		(cd "$root/e2e" && go build -o "bin/$1" "go.etcd.io/etcd/$2/v3") || return
	fi
	echo "$root/e2e/bin/$1"
}
path_of() {
	case $1:${RUSD_BIN:+given}:${ETCD_BIN:+given} in
	rusd:given:* | failpoints:given:*) echo "$RUSD_BIN" ;;
	etcd:*:given) echo "$ETCD_BIN" ;;
	rusd:*) cargo_build rusd rusd ;;
	failpoints:*) cargo_build rusd rusd-failpoints --features fail/failpoints ;;
	grow:*) cargo_build examples/grow grow --example grow ;;
	etcd:*) go_build etcd server ;;
	*) go_build "$1" "$1" ;;
	esac
}

# A judge knows which programs it runs, and by which flags: FLAG=PROGRAM.
programs=$("$judge" -programs "$name")
flags=()
for p in $programs; do
	path=$(path_of "${p#*=}")
	flags+=("--${p%%=*}" "$path")
done
exec "$judge" "$name" "${flags[@]}" "$@"
