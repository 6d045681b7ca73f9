#!/usr/bin/env python3
"""Runs the README's commands for a bare machine on one: a Debian with git and nothing else. Needs root and
the package registries; takes as long as the builds do.

bare.py [VERB…]   run, test, install; all three without one
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from machine import HERE, IDLE, Machine, debian

ROOT = HERE.parent.parent
# A proxy between here and the registries may have an authority of its own.
AUTHORITIES = Path(os.environ.get("SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt"))
TRUST = "".join(
    f"export {name}=/etc/ssl/here.crt; " for name in ("SSL_CERT_FILE", "CURL_CA_BUNDLE", "CARGO_HTTP_CAINFO")
)
HEALTH = r"exec 3<>/dev/tcp/127.0.0.1/2379 && printf 'GET /health HTTP/1.0\r\n\r\n' >&3 && cat <&3"
PUT = """curl -s -d '{"key":"aw==","value":"dg=="}' localhost:2379/v3/kv/put"""
HOURS = 2 * 3600


def command(pattern: str) -> str:
    """A command of the README, as it stands there."""
    found = re.search(rf"^    ({pattern})(?=  |$)|`({pattern})`", (ROOT / "README.md").read_text(), re.MULTILINE)
    assert found, f"the README has no {pattern}"
    return found[1] or found[2]


def serves(machine: Machine, start: str) -> None:
    machine.run(f"{TRUST}cd rusd; {start} >../log 2>&1 &")
    try:
        machine.wait("member", lambda: '"health":"true"' in machine.run(f"({HEALTH}) 2>/dev/null || true"), HOURS)
    finally:
        print(machine.run("grep -v ' Compiling \\| Downloaded ' log | head -20"), flush=True)
    assert '"revision":"2"' in machine.run(PUT)


def run(machine: Machine) -> None:
    serves(machine, command(r"scripts/setup\.sh run"))


def test(machine: Machine) -> None:
    failures = "grep -E '^error|^FAIL|FAILED|panicked|Error [0-9]' ../log | tail -n 30"
    tests = command(r"scripts/setup[.]sh test")
    machine.run(f"{TRUST}cd rusd; {tests} >../log 2>&1 || {{ {failures}; exit 1; }}", seconds=HOURS)
    results = machine.run("grep -E '^test result|^rusd: ' log")
    print(results)
    assert "rusd: " in results


def install(machine: Machine) -> None:
    """Both ways to install with cargo, on a machine that has it by then."""
    machine.run(f"{TRUST}cd rusd; scripts/setup.sh help", seconds=HOURS)
    # One target directory, so that the dependencies are compiled once.
    for way in (command(r"cargo install --locked --path [.]"), "cargo install --locked --force --git file://$PWD"):
        machine.run(f"{TRUST}cd rusd; CARGO_TARGET_DIR=~/target {way} >../log 2>&1", seconds=HOURS)
    serves(machine, "~/.cargo/bin/rusd")


VERBS = {verb.__name__: verb for verb in (run, test, install)}


def main() -> None:
    verbs = sys.argv[1:] or list(VERBS)
    if unknown := set(verbs) - set(VERBS):
        sys.exit(f"no verb {', '.join(unknown)}; there are {', '.join(VERBS)}")
    base = debian("trixie", ("git", "ca-certificates"))
    with tempfile.TemporaryDirectory() as work:
        bundle = Path(work) / "rusd.bundle"
        subprocess.run(["git", "bundle", "create", "-q", bundle, "HEAD"], cwd=ROOT, check=True)
        for verb in verbs:
            files = {"root/rusd.bundle": bundle, "etc/ssl/here.crt": AUTHORITIES}
            with Machine(base, command=IDLE, files=files, network=True) as machine:
                machine.run("git clone -q rusd.bundle rusd")
                VERBS[verb](machine)
                print(f"{verb}: passed", flush=True)


if __name__ == "__main__":
    main()
