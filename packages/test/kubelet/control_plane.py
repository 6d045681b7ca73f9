"""Kubernetes' control plane and DNS. They run outside the guest, at native speed."""

import json
from typing import Any

from .network import HOST, NODE_NAME, SERVICES
from .processes import RUN, run, start, wait_for
from .tools import KUBERNETES

KUBECONFIG = RUN / "super-admin.conf"
COREFILE = f""". {{
  bind {HOST}
  kubernetes cluster.local in-addr.arpa {{
    kubeconfig {KUBECONFIG} kubernetes-super-admin@kubernetes
  }}
}}
"""


def create(*objects: dict[str, Any]) -> None:
    run("kubectl", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def issue_credentials() -> None:
    common = [f"--cert-dir={RUN}/pki", f"--apiserver-advertise-address={HOST}", f"--kubernetes-version={KUBERNETES}"]
    run("kubeadm", "init", "phase", "certs", "all", *common)
    run("kubeadm", "init", "phase", "kubeconfig", "all", f"--kubeconfig-dir={RUN}", f"--node-name={NODE_NAME}", *common)


def launch() -> None:
    start("etcd", "--unsafe-no-fsync")
    start(
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={HOST}",
        f"--bind-address={HOST}",
        f"--service-cluster-ip-range={SERVICES}",
        "--authorization-mode=Node,RBAC",
        "--client-ca-file=pki/ca.crt",
        "--tls-cert-file=pki/apiserver.crt",
        "--tls-private-key-file=pki/apiserver.key",
        "--kubelet-client-certificate=pki/apiserver-kubelet-client.crt",
        "--kubelet-client-key=pki/apiserver-kubelet-client.key",
        "--kubelet-preferred-address-types=InternalIP",
        "--service-account-issuer=kubernetes",
        "--service-account-key-file=pki/sa.pub",
        "--service-account-signing-key-file=pki/sa.key",
    )
    wait_for("the API server", lambda: run("kubectl", "get", "--raw=/readyz"))
    common = [f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"]
    start("kube-controller-manager", *common, "--node-monitor-grace-period=10m")
    start("kube-scheduler", *common)
    (RUN / "Corefile").write_text(COREFILE)
    start("coredns")
