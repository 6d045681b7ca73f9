# Sourced by each case. $BIN is the server and $CTL etcdctl. What a case prints is what the servers are
# compared by, so it has nothing that differs from run to run.
set -u
ip link set lo up
self=$(readlink -f "$0")
dir=$(mktemp -d)
cd "$dir" || exit 1
trap 'exec 2>/dev/null; [ -z "${pid-}" ] || kill -9 "$pid" 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT

# start FLAG…: runs the server in $dir with its log in $dir/log
start() { "$BIN" "$@" >>"$dir/log" 2>&1 & pid=$!; }
# ready [URL]: waits until the server says that it is healthy, and prints whether it does
ready() {
  for _ in $(seq 100); do
    curl -sk -m 1 "${1:-http://127.0.0.1:2379}/health" | grep -q '"true"' && { echo "healthy"; return; }
    kill -0 "$pid" 2>/dev/null || break
    sleep 0.1
  done
  echo "not healthy"; reason; exit
}
# serves [URL [FLAG OF ETCDCTL…]]: the members as clients see them, and whether one can write
serves() {
  local url=${1:-http://127.0.0.1:2379}; [ $# -eq 0 ] || shift
  "$CTL" --command-timeout=5s --endpoints="$url" "$@" member list 2>&1
  "$CTL" --command-timeout=5s --endpoints="$url" "$@" put key value 2>&1
}
# metric NAME [URL]: a metric's value
metric() { curl -sk -m 5 "${2:-http://127.0.0.1:2379}/metrics" | grep "^$1 "; }
# stopped: ends the server as an operator does, and prints the status
stopped() { kill -TERM "$pid"; wait "$pid"; echo "status $?"; }
# ended [SECONDS]: waits until the server ends by itself, by default for 10 s, and prints the status and the reason
ended() {
  for _ in $(seq $((${1:-10} * 10))); do
    kill -0 "$pid" 2>/dev/null || { wait "$pid"; echo "status $?"; reason; return; }
    sleep 0.1
  done
  echo "goes on"
}
# reason: the last error in the log, or its last line
reason() {
  python3 - "$dir/log" <<'P'
import json, sys
lines = open(sys.argv[1], errors="replace").read().splitlines()
said = []
for line in lines:
    try:
        line = json.loads(line)
        said.append(line.get("error") or (line["msg"] if line["level"] == "fatal" else None))
    except ValueError:
        said.append(line)
print(next((text for text in reversed(said) if text), ""))
P
}
# names HOSTS RESOLV [NAME=ADDRESS…]: what /etc/hosts and /etc/resolv.conf hold, for this case only (which runs
# itself again to that end); a DNS server on 127.0.0.53 knows the names that follow, and no others
names() {
  [ "${OWN_MOUNTS-}" ] || { cd /; rm -rf "$dir"; OWN_MOUNTS=1 exec unshare -m bash "$self"; }
  printf "$1" >hosts; printf "$2" >resolv.conf; shift 2
  mount --bind hosts /etc/hosts && mount --bind resolv.conf /etc/resolv.conf || exit 1
  [ $# -eq 0 ] || { python3 "$(dirname "$LIB")/dns.py" 127.0.0.53 "$@" & sleep 0.5; }
}
