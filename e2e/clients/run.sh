#!/usr/bin/env bash
# Runs programs with client libraries of Python, Node and Java on etcd and on rusd, and prints what differs.
# run.sh [python|gateway|v2|node|java…]: all, or these; gateway and v2 are Python by the JSON gateway and by
# the v2 API. Ends with 1 if one differs or fails.
# Needs root, since each server has a network namespace of its own. The libraries come from their registries
# into target/clients at the first run. RUSD, ETCD and ETCDCTL name other binaries, as in scripts/field.sh.
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
packages=$root/target/clients
export LIB=$root/e2e/field/lib.sh CTL=${ETCDCTL:-$root/e2e/bin/etcdctl}
# shellcheck source=scripts/prerequisites.sh
. "$root/scripts/prerequisites.sh"
etcd=$(readlink -f "${ETCD:-$root/e2e/bin/etcd}")
rusd=$(readlink -f "${RUSD:-$root/target/quick/rusd}")
[ "$(id -u)" -eq 0 ] || missing+=("root: sudo $0")
[ -x "$etcd" ] || missing+=("$etcd: make e2e builds it")
[ -x "$rusd" ] || missing+=("$rusd: cargo build --profile quick builds it")
[ $# -gt 0 ] || set -- python gateway v2 node java
for client in "$@"; do
  case $client in
    python | gateway | v2) need python3 python3-venv ;;
    node) need npm npm ;;
    java) need java default-jdk-headless; need mvn maven ;;
    *) echo "run.sh: there is no client $client" >&2; exit 2 ;;
  esac
done
all_there

# fetched LANGUAGE: its libraries are there. What was begun and not ended is begun again.
fetched() {
  [ -e "$packages/$1/done" ] && return
  rm -rf "${packages:?}/$1" && mkdir -p "$packages/$1" || return
  case $1 in
    python) python3 -m venv "$packages/python" && "$packages/python/bin/pip" install -q \
      etcd3==0.12.0 'protobuf<4' 'tenacity<7' etcd3gw==2.8.0 python-etcd==0.4.5 ;;
    node) npm install --silent --no-audit --no-fund --prefix "$packages/node" etcd3@1.1.2 ;;
    java) mvn -B -q -Dstyle.color=never -f "$here/pom.xml" dependency:copy-dependencies -DoutputDirectory="$packages/java" ;;
  esac && touch "$packages/$1/done"
}
on() {
  # shellcheck disable=SC2016
  BIN=$1 timeout -k 5 120 unshare --net --pid --fork --kill-child --mount-proc bash -c '. "$LIB"; start --enable-v2; ready; "$@" 2>&1' - "${@:2}"
}
status=0
for client in "$@"; do
  case $client in node | java) language=$client ;; *) language=python ;; esac
  fetched "$language" || { echo "$client: its library cannot be had"; status=1; continue; }
  case $client in
    python | gateway | v2) command=("$packages/python/bin/python" "$here/$client.py") ;;
    node) command=(env NODE_PATH="$packages/node/node_modules" node "$here/node.js") ;;
    # Without these two it complains about the machine, in words that differ from run to run.
    java) command=(java -Dslf4j.internal.verbosity=ERROR -Dio.netty.machineId=02:00:00:00:00:00:00:01
      -cp "$packages/java/*" "$here/Jetcd.java") ;;
  esac
  of_etcd=$(on "$etcd" "${command[@]}") || { printf '%s\n' "$of_etcd"; echo "$client fails on etcd"; status=1; }
  of_rusd=$(on "$rusd" "${command[@]}") || { printf '%s\n' "$of_rusd"; echo "$client fails on rusd"; status=1; }
  if [ "$of_etcd" = "$of_rusd" ]; then
    echo "$client: $(wc -l <<<"$of_etcd") lines, all the same"
  else
    echo "$client differs"
    diff <(printf '%s\n' "$of_etcd") <(printf '%s\n' "$of_rusd") | sed -n 's/^< /  etcd  /p; s/^> /  rusd  /p'
    status=1
  fi
done
exit "$status"
