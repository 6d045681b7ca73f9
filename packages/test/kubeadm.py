"""Imitates kubeadm control plane nodes: etcd's certificates, its static Pod manifest, and a minimal kubelet."""

from manual import Manual

CERTIFICATES = """
new='openssl req -x509 -newkey rsa:2048 -nodes -days 365'
$new -subj /CN=etcd-ca -keyout ca.key -out ca.crt
for host in m2 m3; do scp ca.crt ca.key $host:; done
"""
NODE = """
name=$(hostname) pki=/etc/kubernetes/pki/etcd
address=10.0.0.${name#m}
mkdir -p $pki /etc/kubernetes/manifests /var/lib/etcd/lost+found
mv ca.crt ca.key $pki
cd $pki
issue() {
  openssl req -x509 -newkey rsa:2048 -nodes -days 365 -CA ca.crt -CAkey ca.key \\
    -addext basicConstraints=critical,CA:FALSE -keyout $1.key -out $1.crt "${@:2}"
}
for use in server peer; do issue $use -subj /CN=$name -addext subjectAltName=IP:$address,IP:127.0.0.1; done
issue healthcheck-client -subj /CN=kube-etcd-healthcheck-client -addext extendedKeyUsage=clientAuth
cd /etc/kubernetes/manifests
touch kube-{apiserver,controller-manager,scheduler}.yaml
cat >etcd.yaml <<END
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://$address:2379
    - --cert-file=$pki/server.crt
    - --client-cert-auth=true
    - --data-dir=/var/lib/etcd
    - --initial-advertise-peer-urls=https://$address:2380
    - --initial-cluster=m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380
    - --key-file=$pki/server.key
    - --listen-client-urls=https://127.0.0.1:2379,https://$address:2379
    - --listen-metrics-urls=http://127.0.0.1:2381
    - --listen-peer-urls=https://$address:2380
    - --name=$name
    - --peer-cert-file=$pki/peer.crt
    - --peer-client-cert-auth=true
    - --peer-key-file=$pki/peer.key
    - --peer-trusted-ca-file=$pki/ca.crt
    - --snapshot-count=10000
    - --trusted-ca-file=$pki/ca.crt
    image: registry.k8s.io/etcd:3.5.16-0
    volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
    - {name: pki, mountPath: $pki}
  volumes:
  - {name: data, hostPath: {path: /var/lib/etcd, type: DirectoryOrCreate}}
  - {name: pki, hostPath: {path: $pki, type: DirectoryOrCreate}}
END
dpkg-deb -x /var/cache/apt/archives/etcd-server_*.deb /opt/etcd
systemctl restart containerd
for pod in etcd etcd-history; do systemd-run bash /opt/kubelet $pod; done
"""
# Keeps one Pod as its manifest says. etcd's own image is not available offline, so Debian's etcd runs in its place.
KUBELET = r"""
pod=$1 running=
manifest=/etc/kubernetes/manifests/$pod.yaml
while sleep 0.5; do
  wanted=$(cat $manifest 2>/dev/null)
  [ "$wanted" = "$running" ] && continue
  if [ -n "$running" ]; then kill $!; wait; fi
  running=$wanted
  [ -n "$wanted" ] || continue
  image=$(sed -n 's/^ *image: //p' <<<"$wanted")
  command=$(sed -n 's/^    - \([^{]\)/\1/p' <<<"$wanted")
  mounts=()
  while read -r volume source; do
    mkdir -p $source
    target=$(sed -n "s/.*name: $volume, mountPath: \([^,}]*\).*/\1/p" <<<"$wanted")
    mode=$(grep -q "name: $volume, .*readOnly: true" <<<"$wanted" && echo ro || echo rw)
    mounts+=(--mount type=bind,src=$source,dst=$target,options=rbind:$mode)
  done < <(sed -n 's/.*name: \(.*\), hostPath: {path: \([^,]*\).*/\1 \2/p' <<<"$wanted")
  case $image in
    registry.k8s.io/*) /opt/etcd/usr/bin/$command & ;;
    *) ctr --namespace k8s.io run --rm --cpu-shares 0 --net-host "${mounts[@]}" $image $pod $command & ;;
  esac
done
"""


def init(manual: Manual) -> None:
    """Starts a three-member etcd as static Pods."""
    for machine in manual.hosts.values():
        (machine.root / "opt/kubelet").write_text(KUBELET)
    manual.run(CERTIFICATES)
    manual.deliver("m1")
    manual.everywhere(NODE)
    manual.everywhere("until curl -s 127.0.0.1:2381/health | grep true; do sleep 1; done")
