"""Fetches Kubernetes, Helm, CoreDNS, MinIO and age from conda-forge, and builds etcd's programs. Both are cached."""

import shutil
import sys

import build
import minio
from machine import need
from manual import ROOT

from .processes import CACHE, log, run

KUBERNETES = "1.34.3"
CONDA_PACKAGES = [
    *(f"kubernetes-{part}={KUBERNETES}" for part in ("server", "node", "client")),
    "kubernetes-helm=4.2.0",
    "coredns=1.8.4",
    minio.PACKAGE,
    "age=1.3.1",
]
GO_PROGRAMS = {"etcd": "go.etcd.io/etcd/server/v3", **build.TOOLS}
DEBIAN_PROGRAMS = {
    "qemu-system-x86_64": "qemu-system-x86",
    "mke2fs": "e2fsprogs",
    "ip": "iproute2",
    "openssl": "openssl",
    "strip": "binutils",
    "curl": "curl",
}
BIN = CACHE / f"tools-{KUBERNETES}/bin"


def install() -> None:
    for program, package in DEBIAN_PROGRAMS.items():
        need(program, package)
    if not (BIN / "minio").exists():
        shutil.rmtree(BIN.parent, ignore_errors=True)
        conda = shutil.which("micromamba") or shutil.which("conda")
        if conda is None:
            sys.exit("micromamba or conda is missing: Kubernetes is installed from conda-forge")
        log(f"installing {' '.join(CONDA_PACKAGES)}")
        run(conda, "create", "-y", "-p", BIN.parent, "--override-channels", "-c", "conda-forge", *CONDA_PACKAGES)
    for name, package in GO_PROGRAMS.items():
        if not (BIN / name).exists():
            log(f"building {name}")
            run("go", "build", "-ldflags=-s -w", "-o", BIN / name, package, cwd=ROOT / "e2e")
