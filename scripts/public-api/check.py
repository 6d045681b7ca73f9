#!/usr/bin/env python3
"""Checks that the public `rusd::…` items in baseline.txt keep their paths and signatures.

accepted.txt lists the exceptions, in the form in which this program reports them. The reasons for
the design are in docs/decisions/public-api.md.
"""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

from rustdoc_api import Api, Workspace

HERE = Path(__file__).resolve().parent
SEPARATOR = " | "


def document(directory: Path, root: str) -> Workspace:
    """Runs rustdoc on the package `root` and on the packages of its workspace that it uses."""
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.check_output(command, cwd=directory))
    dependencies = {package["name"]: package["dependencies"] for package in metadata["packages"]}
    used = [root]
    for name in used:
        local = [d["name"] for d in dependencies[name] if "path" in d and d["kind"] is None]
        used += [other for other in local if other not in used]
    output = Path(metadata["target_directory"]) / "doc"
    # A file of a crate that no longer exists must not be read.
    for stale in output.glob("*.json"):
        stale.unlink()
    command = ["cargo", "doc", "--quiet", "--locked", "--no-deps", "--lib"]
    command += [f"--package={name}" for name in used]
    environment = os.environ | {"RUSTDOC": str(HERE / "rustdoc")}
    subprocess.run(command, cwd=directory, env=environment, check=True)
    return Workspace(output, root)


def parse(text: str) -> Api:
    api: Api = {}
    for line in text.splitlines():
        if line and not line.startswith("#"):
            path, facts = line.split(" ", 1)
            api.setdefault(path, set()).update(facts.split(SEPARATOR))
    return api


def format_line(path: str, facts: set[str]) -> str:
    return f"{path} {SEPARATOR.join(sorted(facts, key=lambda f: (f.startswith('impl '), f)))}"


def subtract(api: Api, other: Api) -> Api:
    rest = {path: facts - other.get(path, set()) for path, facts in sorted(api.items())}
    return {path: facts for path, facts in rest.items() if facts}


def problems(baseline: Api, accepted: Api, current: Api) -> list[str]:
    """The breaks that are not accepted, and the accepted ones that do not exist."""
    broken, added = subtract(baseline, current), subtract(current, baseline)
    found = []
    for path, facts in subtract(broken, accepted).items():
        now = SEPARATOR.join(sorted(added.get(path, []))) or "removed"
        found.append(f"{format_line(path, facts)}\n#   now: {now}")
    for path, facts in subtract(accepted, broken).items():
        found.append(f"# not broken, so delete it from accepted.txt: {format_line(path, facts)}")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--print", type=Path, metavar="CHECKOUT", help="print a new baseline")
    parser.add_argument("--added", action="store_true", help="also list the new public paths")
    args = parser.parse_args()
    if args.print:
        for path, facts in sorted(document(args.print, "rusd").api().items()):
            print(format_line(path, facts))
        return 0

    baseline = parse((HERE / "baseline.txt").read_text())
    accepted = parse((HERE / "accepted.txt").read_text())
    current = document(HERE.parent.parent, "rusd").api(baseline)
    if args.added:
        for path in sorted(current.keys() - baseline.keys()):
            print(f"# added: {path}")
    found = problems(baseline, accepted, current)
    for problem in found:
        print(problem)
    print(f"# public API: {len(baseline)} paths, {len(accepted)} accepted, {len(found)} problems")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
