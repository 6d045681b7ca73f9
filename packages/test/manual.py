"""Reads the shell blocks of docs/operations, and runs them on the hosts that their first lines name."""

import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from machine import HERE, Machine, need

ROOT = HERE.parent.parent
# Stands in for `scp FILE… HOST:`. Manual.deliver moves the files to that host after the block.
SCP = """#!/bin/bash
host=${!#}
mkdir -p "/var/spool/scp/${host%:}"
cp -p "${@:1:$#-1}" "/var/spool/scp/${host%:}"
"""
# The pages export etcdctl's TLS settings there, and a login shell would read them.
PROFILE = "if [ -e /etc/profile.d/etcdctl.sh ]; then . /etc/profile.d/etcdctl.sh; fi\n"
BLOCK_SECONDS = 120


def sections() -> dict[str, list[str]]:
    """The shell blocks of each section that has any, by "page: heading"."""
    found: dict[str, list[str]] = {}
    for page in sorted((ROOT / "docs/operations").glob("*.md")):
        heading = ""
        for part in re.finditer(r"^```(\w*)\n(.*?)^```$|^#+ ([^\n]*)", page.read_text(), re.MULTILINE | re.DOTALL):
            if part[3]:
                heading = part[3]
            elif part[1] == "sh":
                found.setdefault(f"{page.stem}: {heading}", []).append(part[2])
    return found


class Manual:
    """Hosts m1, m2, … on which a test follows the manual."""

    def __init__(self, hosts: dict[str, Machine]) -> None:
        self.hosts = hosts

    def run(self, script: str, host: str = "m1") -> str:
        return self.hosts[host].run(PROFILE + script, BLOCK_SECONDS)

    def everywhere(self, script: str) -> list[str]:
        return [self.run(script, host) for host in self.hosts]

    def follow(self, section: str, edits: Mapping[str, str] | None = None) -> str:
        """Runs the blocks of a section, with the replacements that its text asks a reader to make."""
        output = ""
        for block in sections()[section]:
            for old, new in (edits or {}).items():
                block = block.replace(old, new)
            print(f"\n{block}", end="", flush=True)
            for host in self.hosts_of(block):
                printed = self.run(block, host)
                print(textwrap.indent(printed.rstrip(), f"  {host}| "), flush=True)
                self.deliver(host)
                output += printed
        return output

    def hosts_of(self, block: str) -> list[str]:
        where = re.match(r"# On (\w+)", block)
        if where is None:
            assert len(self.hosts) == 1, f"a block for a cluster must say where it runs:\n{block}"
        return list(self.hosts) if where is None or where[1] in ("every", "each") else [where[1]]

    def deliver(self, sender: str) -> None:
        for file in list((self.hosts[sender].root / "var/spool/scp").glob("*/*")):
            shutil.move(file, self.hosts[file.parent.name].root / "root" / file.name)


def connect(hosts: Mapping[str, Machine]) -> None:
    """Gives host mN the address 10.0.0.N, on a bridge inside m1's network namespace."""
    need("ip", "iproute2")

    def ip(host: str, commands: str) -> None:
        enter = ["nsenter", "--target", str(hosts[host].first), "--net"]
        subprocess.run([*enter, "ip", "-batch", "-"], input=commands, text=True, check=True)

    ip("m1", "link add eth0 type bridge\n")
    for name, machine in hosts.items():
        if name != "m1":
            ip("m1", f"link add {name} type veth peer eth0 netns {machine.first}\nlink set {name} master eth0 up\n")
        ip(name, f"address add 10.0.0.{name[1:]}/24 dev eth0\nlink set eth0 up\n")


@contextmanager
def booted(base: Path, count: int, files: Mapping[str, str | Path]) -> Iterator[Manual]:
    """Boots `count` connected hosts, each with a copy of `files`."""
    with ExitStack() as stack:
        hosts = {}
        for name in (f"m{number}" for number in range(1, count + 1)):
            own = {"etc/hostname": f"{name}\n", "usr/local/bin/scp": SCP}
            hosts[name] = stack.enter_context(Machine(base, files={**files, **own}))
        for name, machine in hosts.items():
            machine.booted()
            machine.run(f"hostname {name}; chmod +x /usr/local/bin/scp")
            # Container layers cannot be stacked on the machine's own overlay file system.
            machine.run("for d in /var/lib/container{s,d}; do mkdir -p $d; mount -t tmpfs tmpfs $d; done")
        connect(hosts)
        yield Manual(hosts)
