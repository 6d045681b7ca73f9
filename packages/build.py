#!/usr/bin/env python3
"""Builds the packages: a tar archive, a Debian package, container images and the Helm chart, in target/packages.

build.py [--program PATH]   PATH is rusd, linked statically; without it scripts/release.sh builds it.
"""

import argparse
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import archives
import chart
import licences
import sbom
import system_files
from archives import File, symlink

ROOT = Path(__file__).resolve().parent.parent
TOOLS = {"etcdctl": "go.etcd.io/etcd/etcdctl/v3", "etcdutl": "go.etcd.io/etcd/etcdutl/v3"}
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# Which etcd the program is, see docs/flags.md. Each stands for its newest release that rusd knows.
MINORS = ["3.5", "3.6", "3.7"]
# The manual that the packages ship.
PAGES = [
    "README.md",
    "COMPAT.md",
    "SECURITY.md",
    "LICENSE",
    *sorted(str(path.relative_to(ROOT)) for path in (ROOT / "docs").rglob("*") if path.is_file()),
]


def run(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, check=True, text=True, **options)


def told(*command: str | Path, **options: Any) -> str:
    return run(*command, stdout=subprocess.PIPE, **options).stdout


def release(program: Path, minor: str) -> str:
    """The newest release of a minor version of etcd that the program can be."""
    return found("etcd Version: (.*)", told(program, "--version", env=os.environ | {"RUSD_ETCD_VERSION": minor}))


def found(pattern: str, text: str) -> str:
    """What the pattern's group matches, which is there."""
    match = re.search(pattern, text, re.MULTILINE)
    if match is None:
        sys.exit(f"packages: there is no {pattern} in:\n{text}")
    return match[1]


def need(program: str, how: str) -> None:
    if not shutil.which(program):
        sys.exit(f"packages: {program} is missing: {how}")


def stripped(program: Path, work: Path) -> bytes:
    """The bytes of the program without debug information; it must start wherever there is a kernel."""
    if "INTERP" in told("readelf", "--program-headers", "--wide", program):
        sys.exit(f"packages: {program} needs a C library to start; scripts/release.sh builds one that does not")
    # The symbol table stays: CPU profiles take the names of functions from it.
    run("strip", "--strip-debug", "-o", work / "etcd", program)
    return (work / "etcd").read_bytes()


def tool(package: str, work: Path) -> bytes:
    """A program of etcd's, from its module."""
    out = work / "tool"
    run(
        "go",
        "build",
        "-trimpath",
        "-ldflags=-s -w",
        "-o",
        out,
        package,
        cwd=ROOT / "e2e",
        env=os.environ | {"CGO_ENABLED": "0"},
    )
    return out.read_bytes()


def tar_files(programs: dict[str, bytes], pages: list[File]) -> list[File]:
    files = [File(name, data, 0o755) for name, data in programs.items()]
    return [*files, symlink("rusd", "etcd"), *pages]


def deb_files(programs: dict[str, bytes], pages: list[File]) -> list[File]:
    here = ROOT / "packages/debian"
    return [
        *(File(f"usr/bin/{name}", data, 0o755) for name, data in programs.items()),
        symlink("usr/bin/rusd", "etcd"),
        File("usr/lib/systemd/system/etcd.service", (here / "etcd.service").read_bytes()),
        # For postinst, which explains why.
        File("usr/share/rusd/etcd.service", (here / "etcd.service").read_bytes()),
        File("usr/share/rusd/default", (here / "default").read_bytes()),
        *(File(f"usr/share/doc/rusd/{page.path}", page.content) for page in pages),
    ]


def deb_control(version: str, architecture: str, etcd: str, files: list[File]) -> list[File]:
    here = ROOT / "packages/debian"
    values = {
        "VERSION": version,
        "ARCHITECTURE": architecture,
        "ETCD": etcd,
        "KILOBYTES": str(sum(len(file.content) for file in files) // 1024),
    }
    text = re.sub("@([A-Z]+)@", lambda name: values[name[1]], (here / "control").read_text())
    scripts = [File(name, (here / name).read_bytes(), 0o755) for name in ("postinst", "prerm", "postrm")]
    return [File("control", text.encode()), *scripts]


def image_files(programs: dict[str, bytes], pages: list[File]) -> list[File]:
    """What etcd's own image has, without a shell as there."""
    files = [File(f"usr/local/bin/{name}", data, 0o755) for name, data in programs.items()]
    return [
        *files,
        symlink("usr/local/bin/rusd", "etcd"),
        *(File(f"usr/share/doc/rusd/{page.path}", page.content) for page in pages),
        File("etc/passwd", b"root:x:0:0:root:/root:/sbin/nologin\nnobody:x:65534:65534:nobody:/:/sbin/nologin\n"),
        File("etc/group", b"root:x:0:\nnobody:x:65534:\n"),
        # Engines write their own over it, but not all.
        File("etc/hosts", b"127.0.0.1 localhost\n::1 localhost\n"),
        File("etc/nsswitch.conf", b"hosts: files dns\n"),
        system_files.ca_bundle(),
        *system_files.time_zones(),
        archives.folder("tmp", 0o1777),
        archives.folder("var/tmp", 0o1777),
        # Another user must be able to reach a volume below it.
        archives.folder("var/lib/etcd"),
        archives.folder("var/etcd"),
    ]


def image_settings(version: str, releases: dict[str, str]) -> dict[str, dict[str, Any]]:
    """The configuration of each image, by its name."""

    def settings(minor: str) -> dict[str, Any]:
        return {
            # The variable of the lowest precedence, so that either one overrides it.
            "Env": ["PATH=/usr/local/bin:/usr/bin:/bin", f"ETCD_ETCD_VERSION={minor}"],
            "Cmd": ["/usr/local/bin/etcd"],
            "WorkingDir": "/var/lib/etcd",
            "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
        }

    # kubeadm reads the version of etcd out of the tag, and writes its flags by it.
    names = {f"rusd:{etcd}-rusd{version}": settings(minor) for minor, etcd in releases.items()}
    return {f"rusd:{version}": settings("3.5")} | names


def own_version() -> str:
    return found('^version = "(.*)"', (ROOT / "Cargo.toml").read_text())


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--program", type=Path, help="rusd, linked statically")
    program = options.parse_args().program
    need("cargo", "https://rustup.rs")
    need("go", "Go 1.22 or newer, https://go.dev/dl")
    need("strip", "Debian and Ubuntu: apt-get install binutils")
    if program is None:
        run(ROOT / "scripts/release.sh")
        program = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "optimised/rusd"

    version = own_version()
    architecture = ARCHITECTURES[platform.machine()]
    # The commit's time, so that the same commit gives the same packages.
    when = int(told("git", "log", "-1", "--format=%ct", cwd=ROOT))
    releases = {minor: release(program, minor) for minor in MINORS}
    target = found("host: (.*)", told("rustc", "-vV"))

    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        programs = {"etcd": stripped(program, work)}
        programs |= {name: tool(package, work) for name, package in TOOLS.items()}
    pages = [File(page, (ROOT / page).read_bytes()) for page in PAGES]
    pages.append(File("LICENCES.txt", licences.gather(ROOT, target, TOOLS.values()).encode()))

    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(when))
    bom = sbom.document(ROOT, target, TOOLS.values(), version, created)
    pages.append(File("rusd.cdx.json", bom))

    name = f"rusd-v{version}-linux-{architecture}"
    files = deb_files(programs, pages)
    control = deb_control(version, architecture, releases["3.5"], files)

    images = archives.images(
        image_settings(version, releases), image_files(programs, pages), architecture, when, created
    )
    out = ROOT / "target/packages"
    out.mkdir(parents=True, exist_ok=True)
    for file, data in {
        f"{name}.tar.gz": archives.gz(archives.tar(tar_files(programs, pages), when, f"{name}/")),
        f"rusd_{version}_{architecture}.deb": archives.deb(control, files, when),
        f"{name}-image.tar": images,
        f"{name}.cdx.json": bom,
        f"rusd-{version}.tgz": chart.archive(version, when),
    }.items():
        (out / file).write_bytes(data)
        print(f"{len(data) / 1e6:6.1f} MB  {out / file}")


if __name__ == "__main__":
    main()
