"""The packages' software bill of materials in CycloneDX 1.5: rusd's crates, the Go modules of etcd's tools, and the
libraries of the three languages. It omits the image's CA bundle and time zones, which are data."""

import json
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from licences import go_modules

Component = dict[str, Any]


def output(directory: Path, *command: str) -> str:
    return subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE, text=True).stdout


def library(kind: str, name: str, version: str, licence: str = "") -> Component:
    """A component with the package URL by which scanners look up advisories. `kind` is that URL's type."""
    purl = f"pkg:{kind}/{name}@{quote(version)}"
    component: Component = {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}
    if licence:
        # Old crates write a slash for OR.
        component["licenses"] = [{"expression": re.sub(r"\s*/\s*", " OR ", licence)}]
    return component


def crates(root: Path, target: str) -> list[Component]:
    """The published crates that are linked into rusd. Its own are left out, since some have the names of others."""
    selection = ["--package=rusd", f"--target={target}", "--edges=normal,no-proc-macro"]
    tree = output(root, "cargo", "tree", "--locked", *selection, "--prefix=none", "--format={p}|{l}|")
    # A crate of this repository has its path between the version and the bar.
    published = re.findall(r"^(\S+) v(\S+)\|(.*)\|", tree, re.MULTILINE)
    return [library("cargo", *crate) for crate in sorted(set(published))]


def language_libraries(root: Path) -> list[Component]:
    go = output(root / "e2e", "go", "env", "GOVERSION").split()[0].removeprefix("go")
    return [
        library("generic", "rust", output(root, "rustc", "--version").split()[1], "MIT OR Apache-2.0"),
        library("generic", "glibc", output(root, "getconf", "GNU_LIBC_VERSION").split()[1], "LGPL-2.1-or-later"),
        library("golang", "stdlib", go, "BSD-3-Clause"),
    ]


def document(root: Path, target: str, programs: Iterable[str], version: str, created: str) -> bytes:
    """The SBOM of rusd `version` for Rust's `target`, with the Go `programs`. `created` is a time in RFC 3339."""
    product = {"type": "application", "name": "rusd", "version": version, "licenses": [{"expression": "Apache-2.0"}]}
    modules = [library("golang", it.path, it.version) for it in go_modules(root / "e2e", programs)]
    bom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": created, "component": product},
        "components": [*crates(root, target), *modules, *language_libraries(root)],
    }
    return json.dumps(bom, indent=2).encode() + b"\n"
