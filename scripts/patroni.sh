#!/usr/bin/env bash
# Runs PostgreSQL under Patroni on three rusd members, kills what matters, and counts what is lost.
# patroni.sh [--server PATH] [--api etcd3|etcd] [--logs DIR]; e2e/patroni/README.md tells more.
# Needs root, since everything runs in namespaces of its own, which also end it. PYTHON and ETCDCTL name
# another Python than python3, and another etcdctl than the one in e2e/bin.
set -u
root=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=scripts/prerequisites.sh
. "$root/scripts/prerequisites.sh"
export ETCDCTL=${ETCDCTL:-$root/e2e/bin/etcdctl} PYTHONDONTWRITEBYTECODE=1
python=${PYTHON:-python3}

[ "$(id -u)" -eq 0 ] || missing+=("root: sudo $0")
need unshare util-linux
need ip iproute2
need setpriv util-linux
[ -x "$ETCDCTL" ] || missing+=("$ETCDCTL: make e2e builds it")
id postgres >/dev/null 2>&1 && { compgen -G '/usr/lib/postgresql/*/bin/initdb' || command -v initdb; } >/dev/null ||
  missing+=("PostgreSQL and its user postgres: Debian and Ubuntu: apt-get install postgresql")
if [ "$(id -u)" -eq 0 ] && id postgres >/dev/null 2>&1; then
  (cd / && setpriv --reuid postgres --regid postgres --init-groups "$python" -c 'import etcd, patroni, psutil, psycopg2') 2>/dev/null ||
    missing+=("Patroni for $python, where the user postgres can read it: Debian and Ubuntu: apt-get install patroni python3-etcd and PYTHON=/usr/bin/python3;
  else python3 -m venv /opt/patroni && /opt/patroni/bin/pip install 'patroni[etcd,etcd3]' psycopg2-binary and PYTHON=/opt/patroni/bin/python")
fi
all_there

dir=$(mktemp -d)
pid=
# shellcheck disable=SC2317 # The trap calls it.
ends() {
  [ -z "$pid" ] || { kill -KILL "$pid"; wait; } 2>/dev/null
  # What is being killed may still write.
  rm -rf "$dir" 2>/dev/null || { sleep 1; rm -rf "$dir"; }
}
trap ends EXIT
# The shell in there is the namespace's first process: it reaps what Patroni leaves, and takes all along.
# shellcheck disable=SC2016
unshare --net --ipc --pid --fork --kill-child --mount-proc bash -c '
  ip link set lo up
  timeout -k 5 590 "$@"
  exit $?' - "$python" "$root/e2e/patroni/run.py" --dir "$dir" --server "$root/target/quick/rusd" "$@" &
pid=$!
wait "$pid"
status=$?
pid=
[ "$status" -ne 124 ] || echo "patroni.sh: not done after ten minutes" >&2
exit "$status"
