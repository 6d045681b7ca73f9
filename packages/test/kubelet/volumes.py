"""The default storage class: directories in the guest. None is reused, so a new claim is always empty."""

from typing import Any

from . import control_plane, guest
from .network import NODE_NAME

COUNT = 100
DIRECTORY = "/volumes"
STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/no-provisioner",
}


def volume(name: str) -> dict[str, Any]:
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE_NAME]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "storageClassName": "local",
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"{DIRECTORY}/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    }


def provide() -> None:
    names = [f"volume-{number}" for number in range(COUNT)]
    guest.shell("mkdir -p " + " ".join(f"{DIRECTORY}/{name}/lost+found" for name in names))
    control_plane.create(STORAGE_CLASS, *map(volume, names))
