#!/usr/bin/env python3
"""Installs each package of target/packages on an empty machine, starts it as its users do, writes and
reads, goes over to etcd and finds the data. Needs root.

packages.py [TEST…]   all tests, or these
"""

import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zlib
from pathlib import Path
from typing import Any

import places
from machine import HERE, IDLE, Machine, expect

BUILT = HERE.parent.parent / "target/packages"
STARTED = "for _ in $(seq 100); do rusd/etcdctl endpoint health >/dev/null 2>&1 && break; sleep 0.1; done; "
STOP = 'kill "$(cat pid)"; while kill -0 "$(cat pid)" 2>/dev/null; do sleep 0.1; done; '


def built(pattern: str) -> Path:
    found = sorted(BUILT.glob(pattern))
    if len(found) != 1:
        sys.exit(f"there is no {pattern} in {BUILT}, or more than one: make packages")
    return found[0]


def start(program: str, *flags: str) -> str:
    return f"{program} {' '.join(flags)} >log 2>&1 & echo $! >pid; {STARTED}"


def finds_names(machine: Machine) -> None:
    """Peer URLs that are the same only if the names in them are looked up: a new member refuses its flags
    otherwise."""
    (machine.root / "etc/resolv.conf").write_text("nameserver 127.0.0.1\nsearch example\n")
    with open(machine.root / "etc/hosts", "a") as hosts:
        hosts.write("127.0.0.8 in-hosts\n")
    server = [sys.executable, str(HERE / "dns.py"), "in-dns.example", "127.0.0.9"]
    command = ["nsenter", "--target", str(machine.first), "--net", *server]
    names = {"in-hosts": "127.0.0.8", "in-dns": "127.0.0.9", "in-dns.example": "127.0.0.9"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dns:
        try:
            assert dns.stdout and dns.stdout.readline() == "ready\n"
            for name, address in names.items():
                flags = (
                    f"--data-dir={name}",
                    f"--listen-peer-urls=http://{address}:2380",
                    f"--initial-advertise-peer-urls=http://{name}:2380",
                    f"--initial-cluster=default=http://{address}:2380",
                )
                machine.run(start("rusd/etcd", *flags) + "rusd/etcdctl put key value || { cat log; exit 1; }; " + STOP)
        finally:
            dns.terminate()


def from_shell(base: Path) -> str:
    """The tar archive, unpacked and started in a plain shell."""
    files = {"root/rusd.tar.gz": built("rusd-v*[0-9].tar.gz"), "root/real-etcd": places.etcd()}
    with Machine(base, command=IDLE, files=files) as machine:
        machine.run("tar -xzf rusd.tar.gz; mv rusd-v*/ rusd")
        expect(machine.run("rusd/etcd --version"), "etcd Version: 3.5.17\n", "rusd")
        expect(
            machine.run("rusd/etcdctl version; rusd/etcdutl version"), "etcdctl version: 3.5", "etcdutl version: 3.5"
        )
        machine.run(start("rusd/etcd") + "rusd/etcdctl put key value; " + STOP)
        expect(
            machine.run(start("./real-etcd") + "rusd/etcdctl get key; rusd/etcdctl put since etcd; " + STOP), "value\n"
        )
        expect(
            machine.run(start("rusd/etcd") + "rusd/etcdctl get key; rusd/etcdctl get since; " + STOP),
            "value\n",
            "etcd\n",
        )
        finds_names(machine)
    return "starts, writes, goes over to etcd and back, and finds names by hosts file and DNS"


def tar_without_c_library() -> str:
    return from_shell(places.busybox())


def tar_on_debian11() -> str:
    return from_shell(places.debian11())


def unpack_image(work: Path) -> tuple[Path, dict[str, Any]]:
    """Unpacks the container image as an engine does, and returns its root and its settings."""
    archive, root = work / "image", work / "root"
    with tarfile.open(built("rusd-*-image.tar")) as image:
        image.extractall(archive, filter="fully_trusted")
    manifest = json.loads((archive / "manifest.json").read_text())[0]
    for layer in manifest["Layers"]:
        with tarfile.open(archive / layer) as files:
            files.extractall(root, filter="fully_trusted")
    return root, json.loads((archive / manifest["Config"]).read_text())["config"]


def image_as_first_process() -> str:
    """The container image, its command the first process."""
    with tempfile.TemporaryDirectory() as work:
        root, settings = unpack_image(Path(work))
        data, left = root / "var/lib/etcd", Path(work) / "left"
        shutil.copy(places.etcd(), root / "real-etcd")

        def serve(program: str, key: str, *writes: str) -> str:
            """What a container of the program has for the key, after these writes. The data outlives it."""
            command = [*settings["Env"], program, "--data-dir=/var/lib/etcd"]
            with Machine(root, command=command) as machine:

                def ctl(*words: str) -> str:
                    ctl = machine.inside("/usr/local/bin/etcdctl", *words)
                    return subprocess.run(ctl, check=False, capture_output=True, text=True).stdout

                machine.wait("member", lambda: "true" in ctl("endpoint", "health", "--write-out=json"))
                if writes:
                    expect(ctl("put", key, *writes), "OK")
                found = ctl("get", key) + ctl("endpoint", "status")
                subprocess.run(["kill", "-TERM", str(machine.first)], check=True)
                assert machine.process.wait(30) == 0, machine.said()
                shutil.copytree(machine.root / "var/lib/etcd", left)
            # The machine's file system lies over this one, which must not change before.
            shutil.rmtree(data)
            left.rename(data)
            return found

        program = settings["Cmd"][0]
        status = serve(program, "key", "value")
        expect(status, "key\nvalue\n", " 3.5.")
        assert " 3.5.17," not in status, status
        expect(serve("/real-etcd", "key"), "key\nvalue\n", " 3.5.17,")
        expect(serve("/real-etcd", "since", "etcd") + serve(program, "since"), "since\netcd\n")
    return "serves as the first process, ends with 0 at SIGTERM, and etcd finds the data"


def recorder_in_image() -> str:
    """The recorder in the image, as a user other than root, with a volume below /var/lib/etcd."""
    nobody, history = 65534, "/var/lib/etcd/history"
    with tempfile.TemporaryDirectory() as work:
        root, settings = unpack_image(Path(work))
        volume = root / history.lstrip("/")
        volume.mkdir()
        os.chown(volume, nobody, nobody)
        roots = (root / "etc/ssl/certs/ca-certificates.crt").read_text().count("BEGIN CERTIFICATE")
        assert roots > 50, f"{roots} trusted roots"
        assert (root / "var/tmp").stat().st_mode & 0o7777 == 0o1777
        with Machine(root, command=[*settings["Env"], settings["Cmd"][0], "--data-dir=/var/lib/etcd/data"]) as machine:

            def as_nobody(program: str, *words: str) -> list[str]:
                return machine.inside(f"--setuid={nobody}", f"--setgid={nobody}", f"/usr/local/bin/{program}", *words)

            def output(program: str, *words: str) -> str:
                env = {"PATH": os.environ["PATH"], "TZ": "Asia/Tokyo"}
                done = subprocess.run(as_nobody(program, *words), check=False, capture_output=True, text=True, env=env)
                return done.stdout + done.stderr

            # It ends with the machine.
            record = as_nobody("rusd", "history", "record", "--to", history)
            recorder = subprocess.Popen(record, stdout=machine.log, stderr=machine.log)
            machine.wait("put", lambda: "OK" in output("etcdctl", "put", "key", "value"))
            show = ("history", "show", "--from", history, "--at", "latest")
            machine.wait("recorded key", lambda: "key value" in output("rusd", *show))
            expect(output("rusd", *show), "+09:00")
        recorder.wait(30)
    return "records as another user, and has time zones, trusted roots and /var/tmp"


def dpkg_over_debian12() -> str:
    """`dpkg -i` over Debian 12's etcd-server, which dpkg removes only after it has unpacked rusd."""
    with Machine(places.debian12(), files={"root/rusd.deb": built("rusd_*.deb")}) as machine:
        machine.booted()
        machine.run("apt-get install -qy etcd-server etcd-client; etcdctl put by etcd")
        machine.run("dpkg -i rusd.deb")
        state = "systemctl show etcd -p Description -p ActiveState -p UnitFileState"
        expect(machine.run(state), "Description=rusd", "ActiveState=active", "UnitFileState=enabled")
        expect(machine.run("etcdctl get by"), "by\netcd\n")
        machine.run("dpkg --purge etcd-server; echo ETCD_ETCD_VERSION=3.5.24 >>/etc/default/etcd; dpkg -i rusd.deb")
        expect(machine.run("etcdctl get by; etcdctl endpoint status"), "by\netcd\n", " 3.5.24,")
        machine.run("dpkg --remove rusd; test ! -e /usr/lib/systemd/system/etcd.service")
    return "keeps the service, enabled and running on etcd 3.4's data"


def deb_over_etcd_server() -> str:
    """Debian's etcd-server, rusd over it, what etcd-server left purged, and etcd-server again."""
    keep = "-o Dpkg::Options::=--force-confold"
    with Machine(places.host(), files={"root/rusd.deb": built("rusd_*.deb")}) as machine:
        machine.booted()
        machine.run("apt-get install -qy etcd-server etcd-client; etcdctl put by etcd")
        machine.run("echo ETCD_SNAPSHOT_COUNT=5000 >>/etc/default/etcd")
        machine.run("apt-get install -qy ./rusd.deb")
        expect(machine.run("etcd --version"), "etcd Version: 3.5.", "rusd")
        expect(
            machine.run("systemctl show etcd -p Type -p User -p ActiveState -p UnitFileState"),
            *("Type=notify", "User=etcd", "ActiveState=active", "UnitFileState=enabled"),
        )
        expect(machine.run("etcdctl get by; etcdctl put since rusd; etcdctl endpoint status"), "by\netcd\n", "3.5.")
        machine.run("systemctl kill --signal=KILL etcd")
        # One query for both: between two, the killed process could still be active and then be gone.
        restarted = "systemctl show etcd -p ActiveState -p NRestarts"
        wanted = {"ActiveState=active", "NRestarts=1"}
        machine.wait("etcd after SIGKILL", lambda: set(machine.run(restarted).split()) == wanted)
        expect(machine.run("etcdctl get by; etcdctl get since"), "by\netcd\n", "since\nrusd\n")
        machine.run("apt-get purge -qy etcd-server; systemctl restart etcd")
        expect(machine.run("cat /etc/default/etcd"), "ETCD_SNAPSHOT_COUNT=5000")
        expect(
            machine.run("etcdctl get by; etcdctl get since; systemctl is-enabled etcd"), "etcd\n", "rusd\n", "enabled"
        )
        machine.run("apt-get install -qy --reinstall ./rusd.deb")
        expect(machine.run("etcdctl get since"), "rusd\n")
        machine.run(f"apt-get install -qy {keep} etcd-server etcd-client")
        expect(machine.run("etcd --version; etcdctl get by; etcdctl get since"), "Go Version: go", "etcd\n", "rusd\n")
        machine.run("apt-get purge -qy rusd; systemctl restart etcd")
        expect(
            machine.run("etcdctl get since; systemctl is-enabled etcd; cat /etc/default/etcd"),
            "rusd\n",
            "enabled",
            "=5000",
        )
    return "takes over data and settings, survives SIGKILL and a purge of etcd-server, gives both back"


def scanners_see_the_dependencies() -> str:
    """The SBOM has what the programs of the tar archive name themselves."""
    sbom = built("rusd-v*.cdx.json").read_bytes()
    listed = {(part["name"], part["version"]) for part in json.loads(sbom)["components"]}
    with tempfile.TemporaryDirectory() as work, tarfile.open(built("rusd-v*[0-9].tar.gz")) as archive:
        archive.extractall(work, filter="fully_trusted")
        [root] = Path(work).iterdir()
        assert (root / "rusd.cdx.json").read_bytes() == sbom
        subprocess.run(["objcopy", f"--dump-section=.dep-v0={work}/crates", root / "etcd", f"{work}/copy"], check=True)
        assert Path(work, "crates").exists(), "rusd was not built with cargo auditable"
        embedded = json.loads(zlib.decompress(Path(work, "crates").read_bytes()))["packages"]
        info = subprocess.check_output(["go", "version", "-m", root / "etcdctl", root / "etcdutl"], text=True)
    # Cargo's metadata, which cargo auditable reads, also has the features that only tests enable.
    crates = {(crate["name"], crate["version"]) for crate in embedded if crate["source"] == "crates.io"}
    linked = {part for part in listed if f'"pkg:cargo/{part[0]}@'.encode() in sbom}
    assert len(linked) > 100 and linked <= crates, linked - crates
    modules = {tuple(line.split()[1:3]) for line in info.splitlines() if line.startswith("\tdep\t")}
    assert modules and modules <= listed, modules - listed
    return f"{len(linked)} crates and {len(modules)} Go modules"


ALL = (
    scanners_see_the_dependencies,
    tar_without_c_library,
    tar_on_debian11,
    image_as_first_process,
    recorder_in_image,
    deb_over_etcd_server,
    dpkg_over_debian12,
)
TESTS = {test.__name__: test for test in ALL}


def main() -> None:
    names = sys.argv[1:] or list(TESTS)
    if unknown := set(names) - set(TESTS):
        sys.exit(f"no test {', '.join(unknown)}; there are {', '.join(TESTS)}")
    failed = 0
    for name in names:
        try:
            print(f"{name}: {TESTS[name]()}", flush=True)
        except AssertionError as error:
            failed += 1
            print(f"{name} FAILED: {error}", flush=True)
    print(f"packages: {len(names) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
