# Another program uses up the inodes of the disk, which has free bytes. The member stays up, keeps
# its keys, and takes writes when there are inodes again.
[ "${OWN_MOUNTS-}" ] || OWN_MOUNTS=1 exec unshare -m bash "$0"
. "$LIB"
mkdir disk && mount -t tmpfs -o size=600m,nr_inodes=400 tmpfs disk || exit 1
start --data-dir=disk/data
ready
"$CTL" put key kept
mkdir disk/other
files=0
while : >"disk/other/$files"; do files=$((files + 1)); done 2>/dev/null
head -c 500000 /dev/zero | tr '\0' v >value
# Enough for rusd's engine to need new files. As on any full disk, it rejects most of these puts.
for n in $(seq 40); do "$CTL" put "large$n" <value >/dev/null 2>&1; done
ended 5
"$CTL" get key
rm -r disk/other
for _ in $(seq 50); do "$CTL" put key again 2>/dev/null && break; sleep 0.1; done
stopped
umount disk
