#!/usr/bin/env bash
# Starts servers as people start them, on etcd and on rusd, and prints a table of what differs.
# field.sh [CASE…]: all cases in e2e/field/cases, or these. Ends with 1 if one differs that COMPAT.md
# gives no reason for, which the case then names in a line "# differs: …".
# A case that says "# etcd: 3.7" is run on that one, and on rusd as it.
# Needs root, since each server has a network namespace of its own, with curl and python3. RUSD, ETCD and
# ETCDCTL name other binaries than target/quick/rusd and those in e2e/bin.
set -u
root=$(cd "$(dirname "$0")/.." && pwd)
export LIB=$root/e2e/field/lib.sh CTL=${ETCDCTL:-$root/e2e/bin/etcdctl}
etcd=$(readlink -f "${ETCD:-$root/e2e/bin/etcd}")
rusd=$(readlink -f "${RUSD:-$root/target/quick/rusd}")
for binary in "$etcd" "$rusd" "$CTL"; do
  [ -x "$binary" ] || { echo "field.sh: there is no $binary (cargo build --profile quick makes rusd, make e2e the others)" >&2; exit 2; }
done
cd "$root/e2e/field/cases" || exit 2
[ $# -gt 0 ] || set -- *.sh
on() { # VERSION, OR NOTHING; SERVER; CASE
  RUSD_ETCD_VERSION=$1 BIN=$2 timeout -k 5 60 unshare -n --kill-child bash "./$3" 2>&1
}
same=0 differ=0 known=0
for case in "$@"; do
  case=${case%.sh}.sh
  [ -f "$case" ] || { echo "field.sh: there is no case ${case%.sh}" >&2; exit 2; }
  version=$(sed -n 's/^# etcd: //p' "$case") real=$etcd
  if [ -n "$version" ]; then
    real=$(cd "$root/e2e" && go run ./buildetcd "$root/e2e/bin" "$version") || exit 2
  fi
  of_etcd=$(on "" "$real" "$case") of_rusd=$(on "$version" "$rusd" "$case")
  if [ "$of_etcd" = "$of_rusd" ]; then
    same=$((same + 1))
    continue
  fi
  reason=$(sed -n 's/^# differs: //p' "$case")
  [ -n "$reason" ] && known=$((known + 1)) || differ=$((differ + 1))
  printf '%s%s\n' "${case%.sh}" "${reason:+ (known: $reason)}"
  diff <(printf '%s\n' "$of_etcd") <(printf '%s\n' "$of_rusd") |
    sed -n 's/^< /  etcd  /p; s/^> /  rusd  /p'
done
echo "$same the same, $known with a known difference, $differ with another"
[ "$differ" -eq 0 ]
