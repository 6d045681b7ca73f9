"""The machines that the tests run on, and the etcd to go back to."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import minio
from machine import HERE, ROOTS, debian

SYSTEMD = ("systemd", "systemd-sysv", "dbus", "procps", "adduser")
ETCD = ("etcd-server", "etcd-client")


def host() -> Path:
    """A server with every tool that docs/operations uses, and etcd 3.5 where apt finds it."""
    tools = ("curl", "openssl", "podman", "crun", "containerd", "runc", "promtool")
    return debian("trixie", (*SYSTEMD, *tools), (*ETCD, "age"))


def debian12() -> Path:
    """Its etcd is 3.4."""
    return debian("bookworm", (*SYSTEMD, "curl"), ETCD)


def debian11() -> Path:
    return debian("bullseye")


def busybox() -> Path:
    """Programs without any C library, as near as Debian's packages come to Alpine."""
    root = ROOTS / "busybox"
    if not root.exists():
        new = root.with_suffix(".new")
        shutil.rmtree(new, ignore_errors=True)
        (new / "bin").mkdir(parents=True)
        with tempfile.TemporaryDirectory() as work:
            subprocess.run(["apt-get", "download", "-qq", "busybox-static"], cwd=work, check=True)
            subprocess.run(["dpkg-deb", "-x", next(Path(work).glob("*.deb")), work], check=True)
            program = next(path for path in Path(work).glob("**/bin/busybox") if not path.is_symlink())
            shutil.copy(program, new / "bin/busybox")
        for name in subprocess.run(
            [new / "bin/busybox", "--list"], capture_output=True, text=True, check=True
        ).stdout.split():
            if name != "busybox":
                (new / "bin" / name).symlink_to("busybox")
        for name in ("etc", "root", "tmp"):
            (new / name).mkdir()
        (new / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
        (new / "etc/hosts").write_text("127.0.0.1 localhost\n10.9.9.9 other\n")
        new.rename(root)
    return root


def s3_server() -> Path:
    """MinIO's program, from conda-forge."""
    prefix = ROOTS / "minio"
    if not (prefix / "bin/minio").exists():
        conda = shutil.which("micromamba") or shutil.which("conda")
        if conda is None:
            sys.exit("micromamba or conda is missing: MinIO is installed from conda-forge")
        channel = ["--override-channels", "-c", "conda-forge"]
        subprocess.run([conda, "create", "-q", "-y", "-p", prefix, *channel, minio.PACKAGE], check=True)
    return prefix / "bin/minio"


def etcd() -> Path:
    """etcd 3.5.17, built from its module, which starts on all of them."""
    program = ROOTS / "etcd"
    command = ["go", "build", "-o", str(program), "go.etcd.io/etcd/server/v3"]
    subprocess.run(command, cwd=HERE.parent.parent / "e2e", env=os.environ | {"CGO_ENABLED": "0"}, check=True)
    return program
