"""Follows docs/operations/kubernetes.md on one node, with kubeadm's own certificates and manifest for etcd."""

import json
import shlex
import time
from collections.abc import Mapping

from machine import expect
from manual import PROFILE, sections
from operations import RESTORE_AGE_SECONDS, printed_bump

from . import guest
from .images import ETCD_REPOSITORY, ETCD_TAG, ETCD_VERSION
from .network import NODE
from .processes import log
from .tools import KUBERNETES

CONFIGURATION = [
    {"kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": NODE}},
    {
        "kind": "ClusterConfiguration",
        "kubernetesVersion": KUBERNETES,
        "encryptionAlgorithm": "ECDSA-P256",
        "etcd": {"local": {"imageRepository": ETCD_REPOSITORY, "imageTag": ETCD_TAG}},
    },
]
# The API server runs outside the guest, so the other manifests are empty.
INIT = """
for name in ca server peer healthcheck-client; do kubeadm init phase certs etcd-$name --config kubeadm.yaml; done
kubeadm init phase etcd local --config kubeadm.yaml
touch /etc/kubernetes/manifests/kube-{apiserver,controller-manager,scheduler}.yaml
until curl -sf 127.0.0.1:2381/readyz; do sleep 2; done
"""
ONE_NODE = {
    "for host in m2 m3;": "for host in;",
    ",https://10.0.0.2:2379,https://10.0.0.3:2379": "",
    ",m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380": "",
}
PATIENCE = "export ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s\n"


def shell(script: str) -> str:
    return guest.shell(PROFILE + PATIENCE + script)


def follow(heading: str, edits: Mapping[str, str] | None = None, blocks: slice = slice(None)) -> str:
    log(heading)
    output = ""
    for block in sections()[f"kubernetes: {heading}"][blocks]:
        for old, new in {**ONE_NODE, **(edits or {})}.items():
            block = block.replace(old, new)
        output += shell(block)
    return output


def kubeadm() -> None:
    documents = "\n---\n".join(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", **part}) for part in CONFIGURATION)
    try:
        shell(f"echo {shlex.quote(documents)} >kubeadm.yaml{INIT}")
        follow("Prepare the nodes")
        shell("etcdctl put greeting hello")
        follow("Migrate")
        expect(shell("etcdctl get greeting"), "hello")

        follow("Record history", blocks=slice(1))
        # The guest is too slow to hit the page's "10s ago".
        time.sleep(RESTORE_AGE_SECONDS)
        intact = shell("date +@%s; sleep 2; etcdctl put greeting spoiled").split()[0]
        shell("until rusd history show --from /var/lib/etcd-history greeting | grep spoiled; do sleep 2; done")
        saved = follow("Record history", {"10s ago": intact}, slice(1, None))
        follow("Restore", printed_bump(saved))
        expect(shell("etcdctl get greeting --write-out=fields"), '"hello"', '"Revision" : 10000000')

        log("back to etcd")
        shell("mv etcd-before-rusd.yaml /etc/kubernetes/manifests/etcd.yaml")
        shell(f"until etcdctl endpoint status | grep -F {ETCD_VERSION}; do sleep 2; done")
        expect(shell("etcdctl get greeting"), "hello")
    finally:
        shell("rm -f /etc/kubernetes/manifests/*")
