#!/usr/bin/env bash
# Builds the program as it is meant to be deployed, target/optimised/rusd: compiled twice, and in
# between it serves a load, from which the compiler learns which code is worth its while
# (profile-guided optimisation). That counts most at a moderate load, where each request finds its code
# gone from the processor's caches: what is hot then lies together. The C library is linked into the
# program, so that it starts on every Linux; names it then looks up itself (crates/transport).
# `cargo auditable` embeds the list of crates, for scanners.
# usage: scripts/release.sh [--reuse-profile]
# --reuse-profile skips the first build and the load, and takes what the last run has learned. That suits
# a small change: functions whose control flow has changed since then are compiled without a profile.
set -euo pipefail
[[ $# == 0 || $* == --reuse-profile ]] || { echo "usage: scripts/release.sh [--reuse-profile]" >&2; exit 2; }

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=scripts/prerequisites.sh
source "$root/scripts/prerequisites.sh"
need_go
need_cargo
need curl curl
all_there
host=$(rustc -vV | sed -n 's/^host: //p')
profdata=$(llvm_profdata) ||
  missing+=("llvm-profdata: rustup component add llvm-tools; Debian and Ubuntu: apt-get install llvm-$(llvm_version)")
all_there

target=${CARGO_TARGET_DIR:-$root/target}/optimised
work=$(mktemp -d)
pids=()
finish() {
  trap - EXIT INT TERM
  ((${#pids[@]})) && kill "${pids[@]}" 2>/dev/null
  wait || true
  rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM
log() { printf '[release %(%H:%M:%S)T] %s\n' -1 "$*"; }

# build NAME RUSTFLAGS. Both times with the same profile of Cargo's, which is part of the functions'
# names: what was learned of others would be passed over without a word.
build() {
  (cd "$root" && RUSTFLAGS="${RUSTFLAGS:-} -Ctarget-feature=+crt-static $2" \
    scripts/cargo-tool.sh auditable build --profile deployed --locked --target "$host" --target-dir "$target/$1")
  built=$target/$1/$host/deployed/rusd
}

# serve N [FLAG…]: a cluster of N members on free-looking ports; sets endpoints.
serve() {
  local i port=$((20000 + RANDOM % 1000 * 10)) peers=()
  endpoints=()
  for ((i = 0; i < $1; i++)); do
    endpoints+=("127.0.0.1:$((port + 2 * i))")
    peers+=("m$i=http://127.0.0.1:$((port + 2 * i + 1))")
  done
  for ((i = 0; i < $1; i++)); do
    "$built" --name "m$i" --data-dir "$work/$1.$i" --log-level error \
      --listen-client-urls "http://${endpoints[i]}" --advertise-client-urls "http://${endpoints[i]}" \
      --listen-peer-urls "${peers[i]#*=}" --initial-advertise-peer-urls "${peers[i]#*=}" \
      --initial-cluster "$(IFS=,; echo "${peers[*]}")" "${@:2}" &
    pids+=($!)
  done
  for ((i = 0; i < 300; i++)); do
    if curl -sf "http://${endpoints[0]}/health" >/dev/null; then return; fi
    sleep 0.1
  done
  log "the servers to learn from did not start"
  exit 1
}

# The profile is written when a server ends in good order.
end() {
  kill "${pids[@]}"
  wait "${pids[@]}" || true
  pids=()
}

load() {
  log "learning from: $*"
  if ! timeout 600 "$work/benchmark" --endpoints "$(IFS=,; echo "${endpoints[*]}")" "$@" >"$work/out" 2>&1; then
    tail -n 5 "$work/out"
    exit 1
  fi
}

build_with_profile() {
  build learned "-Cprofile-use=$target/profile -Cllvm-args=-pgo-warn-missing-function=false"
  cp "$built" "$target/rusd.new"
  mv "$target/rusd.new" "$target/rusd"
  log "built $target/rusd"
}

if (($#)); then
  [[ -s $target/profile ]] || { log "there is no profile yet: run without --reuse-profile"; exit 1; }
  build_with_profile
  exit 0
fi

writes=(--val-size=256 --key-space-size=100000)

log "first build, 1 of 3"
build learning -Cprofile-generate
# Cargo links that program again whenever a source file, a flag or the compiler has changed.
if [[ $target/rusd -nt $built && $target/rusd -nt ${BASH_SOURCE[0]} ]]; then
  log "$target/rusd is up to date"
  exit 0
fi
export LLVM_PROFILE_FILE=$work/profile/%m.profraw
(cd "$root/e2e" && go build -o "$work/benchmark" go.etcd.io/etcd/v3/tools/benchmark)

log "load, 2 of 3"
serve 1
load --conns=100 --clients=1000 put "${writes[@]}" --total=100000
load --conns=100 --clients=1000 txn-put "${writes[@]}" --total=100000
load --conns=1 --clients=1 put "${writes[@]}" --total=3000
load --conns=40 --clients=40 put "${writes[@]}" --total=20000 --rate=4000
for consistency in l s; do
  load --conns=100 --clients=1000 range key --consistency=$consistency --total=100000
  load --conns=20 --clients=20 range key --consistency=$consistency --total=10000 --rate=2000
done
load --conns=4 --clients=4 range $'\x90' $'\x91' --total=500
load --conns=100 --clients=1000 lease-keepalive --total=100000
load watch --streams=100 --watch-per-stream=100 --watched-key-total=1 --put-rate=1000 --put-total=300
end
# What has never run is compiled to be small and slow: a start, reads of the file, a snapshot, old events.
serve 1
load range $'\x90' $'\xa0' --total=100
curl -s -m 3 -o /dev/null "http://${endpoints[0]}/v3/watch" \
  -d '{"create_request":{"key":"AA==","range_end":"AA==","start_revision":1}}' || true
"$built" history record --endpoints "${endpoints[0]}" --to "$work/history" 2>/dev/null &
pids+=($!)
load --conns=40 --clients=40 put "${writes[@]}" --total=20000 --rate=2000
end
"$built" history save --from "$work/history" --at latest "$work/saved" &>/dev/null || log "nothing was saved to learn from"
rm -r "$work"/1.0/member/fjall
serve 1 --audit-log "$work/audit.log"
load --conns=8 --clients=64 put "${writes[@]}" --total=50000
end
serve 3
load --conns=300 --clients=1000 put "${writes[@]}" --total=50000
load --conns=40 --clients=40 put "${writes[@]}" --total=10000 --rate=2000
end
# Kubernetes' traffic: TLS, transactions, large values, previous values, lists and compactions.
(cd "$root/e2e" && go build -o "$work/judge" ./judge)
for pace in "--nodes=1000" "--members=1 --unpaced" "--members=1 --flags=--audit-log=$work/audit.log"; do
  log "learning from: k8s-load $pace"
  # shellcheck disable=SC2086 # $pace is a list of flags
  timeout 600 "$work/judge" k8s-load --server "$built" --pods=10000 --seconds=20 $pace >/dev/null
done
"$profdata" merge -o "$target/profile" "$work/profile"

log "second build, 3 of 3"
build_with_profile
