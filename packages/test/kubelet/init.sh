#!/bin/bash
# The guest's first process. guest.py passes the variables on the kernel's command line.
set -eux
: "${NODE_NAME:?}" "${NODE:?}" "${HOST:?}" "${PODS:?}" "${SHELL_PORT:?}"
export PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=~root
cd

mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --make-rshared /
# kube-proxy exits unless nf_conntrack is loaded, which the kubelet does only after a while.
modprobe -a virtio_net virtio-rng overlay br_netfilter veth nf_conntrack
sysctl net.ipv4.ip_forward=1
hostname "$NODE_NAME"
ip link set lo up
ip link set eth0 up
ip address add "$NODE/24" dev eth0
ip route add default via "$HOST"

# Emulated CPU time is scarce, and each context switch flushes QEMU's caches. All processes inherit these.
export GOGC=400
chrt --batch --pid 0 $$
echo 10000000 >/proc/$$/timerslack_ns

containerd --log-level=warn &
until ctr version; do sleep 1; done
for image in *-image.tar; do ctr --namespace k8s.io images import "$image"; done
kubelet --config=/etc/kubernetes/kubelet.json --kubeconfig=/etc/kubernetes/kubelet.conf --node-ip="$NODE" \
  --housekeeping-interval=1m &
kube-proxy --kubeconfig=/etc/kubernetes/super-admin.conf --cluster-cidr="$PODS" &
socat "TCP-LISTEN:$SHELL_PORT,bind=$NODE,fork" EXEC:bash,stderr &
wait
