"""The Kubernetes node: a Debian under QEMU's emulation, with containerd, the kubelet and kube-proxy."""

import json
import shlex
import shutil
import socket
from pathlib import Path

from machine import debian

from .network import HOST, NODE, NODE_NAME, PODS, TAP
from .processes import RUN, STEP_SECONDS, CommandError, run, start, wait_for
from .tools import BIN

PACKAGES = "linux-image-cloud-amd64 containerd runc containernetworking-plugins iptables iproute2 procps curl socat"
MEMORY = "6G"
# Sparse. Each member preallocates its WAL, and no volume is reused.
DISK = "32G"
SHELL_PORT = 2222
CONTAINERD = """version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
"""
BRIDGE = {
    "type": "bridge",
    "isDefaultGateway": True,
    "hairpinMode": True,
    "ipam": {"type": "host-local", "subnet": PODS},
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"x509": {"clientCAFile": "/etc/kubernetes/ca.crt"}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [HOST],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "staticPodPath": "/etc/kubernetes/manifests",
    "localStorageCapacityIsolation": False,
}


def base() -> Path:
    return debian("bookworm", PACKAGES.split())


def write_disk(packages: dict[str, bytes]) -> Path:
    tree, disk = RUN / "tree", RUN / "disk"
    run("cp", "-a", base(), tree)
    for name, content in packages.items():
        (tree / "root" / name).write_bytes(content)
    for directory in ("etc/kubernetes/manifests", "etc/cni/net.d"):
        (tree / directory).mkdir(parents=True, exist_ok=True)
    for name, text in {
        "containerd/config.toml": CONTAINERD,
        "cni/net.d/pods.conflist": json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [BRIDGE]}),
        "kubernetes/kubelet.json": json.dumps(KUBELET),
        "resolv.conf": f"nameserver {HOST}\n",
    }.items():
        (tree / "etc" / name).write_text(text)
    for name in ("kubelet.conf", "super-admin.conf", "pki/ca.crt"):
        shutil.copy(RUN / name, tree / "etc/kubernetes")
    for program in (BIN / "kubelet", BIN / "kube-proxy", BIN / "kubeadm", Path(__file__).with_name("init.sh")):
        shutil.copy(program, tree / "usr/local/bin")
    run("mke2fs", "-q", "-t", "ext4", "-E", "lazy_journal_init", "-d", tree, disk, DISK)
    shutil.rmtree(tree)
    return disk


def boot(packages: dict[str, bytes]) -> None:
    """Starts the guest, with these files in root's home directory. It imports the images among them."""
    kernel = (
        "root=/dev/vda rw rootflags=noinit_itable console=ttyS0 quiet mitigations=off init_on_alloc=0 net.ifnames=0"
    )
    variables = f"NODE_NAME={NODE_NAME} NODE={NODE} HOST={HOST} PODS={PODS} SHELL_PORT={SHELL_PORT}"
    start(
        "qemu-system-x86_64",
        *("-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", MEMORY),
        *("-nodefaults", "-no-reboot", "-display", "none", "-serial", f"file:{RUN}/console.log"),
        *("-kernel", base() / "vmlinuz", "-initrd", base() / "initrd.img"),
        # With fixed addresses, QEMU translates a program once instead of at each start. Coarse timers wake less.
        *("-append", f"{kernel} norandmaps highres=off init=/usr/local/bin/init.sh {variables}"),
        *("-drive", f"file={write_disk(packages)},format=raw,if=virtio,cache=unsafe"),
        *("-netdev", f"tap,id=net,ifname={TAP},script=no,downscript=no"),
        *("-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-rng-pci"),
    )


def wait_until_ready() -> None:
    wait_for("the node", lambda: run("kubectl", "wait", "--for=condition=Ready", f"node/{NODE_NAME}"))
    wait_for("kube-proxy", lambda: shell("curl -sf 127.0.0.1:10256/healthz"))


def shell(script: str) -> str:
    """Runs a script in the guest, up to its first error, and returns its output."""
    command = f"timeout {STEP_SECONDS} bash -ec {shlex.quote(script)} </dev/null; printf '\\n%s' $?; exit\n"
    with socket.create_connection((NODE, SHELL_PORT), 2 * STEP_SECONDS) as connection:
        connection.sendall(command.encode())
        output, _, status = connection.makefile(errors="replace").read().rpartition("\n")
    if status != "0":
        raise CommandError(f"in the guest, status {status} from:\n{script}\n{output}")
    return output
