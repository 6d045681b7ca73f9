#!/usr/bin/env bash
# Runs PostgreSQL under Patroni on three rusd members, with kills and faulty disks, and counts what is lost.
# patroni.sh [--server PATH] [--api etcd3|etcd] [--logs DIR]; e2e/patroni/README.md tells more.
# Needs root, since everything runs in namespaces of its own, which also end it. It installs two releases
# of Patroni and tests both, unless PYTHON names a Python that has one. RUSD_BIN and ETCDCTL replace rusd and etcdctl.
set -u
root=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=scripts/prerequisites.sh
. "$root/scripts/prerequisites.sh"
export ETCDCTL=${ETCDCTL:-$root/e2e/bin/etcdctl} PYTHONDONTWRITEBYTECODE=1
# Debian 12's, which changes its endpoint only when a connection fails, and the newest.
releases=('==3.0.2' '')

[ "$(id -u)" -eq 0 ] || missing+=("root: sudo $0")
need unshare util-linux
need ip iproute2
need setpriv util-linux
need strace strace
[ -x "$ETCDCTL" ] || missing+=("$ETCDCTL: make e2e builds it")
id postgres >/dev/null 2>&1 && { compgen -G '/usr/lib/postgresql/*/bin/initdb' || command -v initdb; } >/dev/null ||
  missing+=("PostgreSQL and its user postgres: Debian and Ubuntu: apt-get install postgresql")
if [ -z "${PYTHON-}" ]; then
  /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || missing+=("Python's venv: Debian and Ubuntu: apt-get install python3-venv")
elif [ "$(id -u)" -eq 0 ] && id postgres >/dev/null 2>&1; then
  (cd / && setpriv --reuid postgres --regid postgres --init-groups "$PYTHON" -c 'import etcd, patroni, psutil, psycopg2') 2>/dev/null ||
    missing+=("Patroni for $PYTHON, where the user postgres can read it: Debian and Ubuntu: apt-get install patroni python3-etcd and PYTHON=/usr/bin/python3;
  else python3 -m venv /opt/patroni && /opt/patroni/bin/pip install 'patroni[etcd,etcd3]' psycopg2-binary and PYTHON=/opt/patroni/bin/python")
fi
all_there

dir=$(mktemp -d)
chmod 711 "$dir"
pids=()
# shellcheck disable=SC2317 # The trap calls it.
ends() {
  ((${#pids[@]} == 0)) || { kill -KILL "${pids[@]}"; wait; } 2>/dev/null
  # What is being killed may still write.
  rm -rf "$dir" 2>/dev/null || { sleep 1; rm -rf "$dir"; }
}
trap ends EXIT

pythons=("${PYTHON-}")
if [ -z "${PYTHON-}" ]; then
  set -- --logs-by-version "$@"
  for n in "${!releases[@]}"; do
    # The system's Python, since the user postgres has to read it.
    /usr/bin/python3 -m venv "$dir/venv$n" &&
      "$dir/venv$n/bin/pip" install --quiet "patroni[etcd,etcd3]${releases[n]}" psycopg2-binary || exit
    pythons[n]=$dir/venv$n/bin/python
  done
fi
# They mostly wait, so all run at once.
for n in "${!pythons[@]}"; do
  mkdir "$dir/$n"
  : >"$dir/$n.out"
  # The shell in there is the namespace's first process: it reaps what Patroni leaves, and takes all along.
  # shellcheck disable=SC2016
  unshare --net --ipc --pid --fork --kill-child --mount-proc bash -c '
    ip link set lo up
    timeout -k 5 1190 "$@"
    exit $?' - "${pythons[n]}" "$root/e2e/patroni/run.py" --dir "$dir/$n" --server "${RUSD_BIN:-$root/target/quick/rusd}" "$@" >>"$dir/$n.out" &
  pids[n]=$!
done
status=0
for n in "${!pids[@]}"; do
  tail -n +1 -f --pid "${pids[n]}" "$dir/$n.out" &
  wait "${pids[n]}" || status=$?
  unset 'pids[n]'
  wait $!
done
[ "$status" -ne 124 ] || echo "patroni.sh: not done after twenty minutes" >&2
exit "$status"
