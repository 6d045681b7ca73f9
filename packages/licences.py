"""The licences of what the packages hold, as one text: rusd's crates, the C library that is linked
into it, and the Go modules of etcd's tools. Equal texts stand there once."""

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

NAMES = ("licen", "copying", "copyright", "notice", "unlicense")
SUFFIXES = ("", ".txt", ".md")
# Where distributions keep the licence of the C library they are linked with.
C_LIBRARY = ("/usr/share/doc/libc6-dev/copyright", "/usr/share/licenses/glibc/COPYING.LIB")
# A name, its licence where that is told, and the texts.
Part = tuple[str, str, list[str]]
LGPL = "/usr/share/common-licenses/LGPL-2.1"


class GoModule(NamedTuple):
    path: str
    version: str
    directory: str


def texts(files: Iterable[Path]) -> list[str]:
    """What the licences among the files say."""
    found = [
        file
        for file in files
        if file.name.lower().startswith(NAMES) and file.suffix.lower() in SUFFIXES and file.is_file()
    ]
    read = (file.read_text(errors="replace").strip() for file in sorted(found))
    return [text for text in read if text]


def crates(root: Path, target: str) -> Iterator[Part]:
    """Each crate that is part of the program."""
    command = ["cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"]
    told = json.loads(subprocess.run(command, cwd=root, check=True, capture_output=True).stdout)
    packages = {package["id"]: package for package in told["packages"]}
    uses = {node["id"]: node["deps"] for node in told["resolve"]["nodes"]}
    seen, todo = set(), [told["resolve"]["root"]]
    while todo:
        package = todo.pop()
        if package in seen:
            continue
        seen.add(package)
        # What only builds or tests it is not in it.
        todo += [use["pkg"] for use in uses[package] if any(kind["kind"] is None for kind in use["dep_kinds"])]
    for package in sorted((packages[name] for name in seen), key=lambda it: it["name"]):
        said = package["license"] or package["license_file"]
        # rusd's own folder has much else in it. C sources in a crate bring licences of their own.
        folder = Path(package["manifest_path"]).parent
        found = texts(folder.iterdir() if folder == root else folder.rglob("*"))
        if not said and not found:
            sys.exit(f"licences: {package['name']} {package['version']} has no licence")
        yield f"{package['name']} {package['version']}", said, found
    yield "the Rust library", "MIT OR Apache-2.0", []


def go_modules(directory: Path, programs: Iterable[str]) -> list[GoModule]:
    """The modules that are linked into the programs, after the replacements of the go.mod in `directory`."""
    form = "{{with .Module}}{{with or .Replace .}}{{.Path}}\t{{.Version}}\t{{.Dir}}{{end}}{{end}}"
    command = ["go", "list", "-deps", "-f", form, *programs]
    lines = subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE, text=True).stdout
    return [GoModule(*line.split("\t")) for line in sorted(set(lines.splitlines()) - {""})]


def modules(root: Path, programs: Iterable[str]) -> Iterator[Part]:
    """Each Go module that is part of the programs, and Go's own library."""
    for module in go_modules(root, programs):
        name, found = f"{module.path} {module.version}", texts(Path(module.directory).iterdir())
        if not found:
            sys.exit(f"licences: the module {name} has no licence file")
        yield name, "", found
    goroot = subprocess.run(["go", "env", "GOROOT"], check=True, capture_output=True, text=True)
    # Debian keeps the licence with the package's documents.
    places = [Path(goroot.stdout.strip()) / "LICENSE", *sorted(Path("/usr/share/doc").glob("golang-1.*-go/copyright"))]
    licence = next((place for place in places if place.exists()), None)
    if licence is None:
        sys.exit(f"licences: there is no {places[0]}, Go's licence")
    yield "the Go library", "", [licence.read_text().strip()]


def c_library() -> Part:
    found = [Path(place) for place in (*C_LIBRARY, LGPL) if Path(place).exists()]
    if not found:
        sys.exit(f"licences: the C library's is at none of {', '.join(C_LIBRARY)}")
    note = (
        "The program etcd holds the GNU C Library, which is under the GNU Lesser General Public "
        "License. rusd's source, with packages/build.py, links it again with another version."
    )
    return "the GNU C Library", "LGPL-2.1-or-later", [note, *(place.read_text().strip() for place in found)]


def system_data() -> Iterator[Part]:
    """The trusted roots and the time zones in the image."""
    for package in ("ca-certificates", "tzdata"):
        folder = Path("/usr/share/doc") / package
        found = texts(folder.glob("*"))
        if not found:
            sys.exit(f"licences: there is none in {folder}")
        yield f"{package}, in the image", "", found


def gather(root: Path, target: str, programs: Iterable[str]) -> str:
    """The text, from crates, modules and the C library."""
    parts = [*crates(root, target), c_library(), *system_data(), *modules(root / "e2e", programs)]
    owners: dict[str, list[str]] = {}
    first: dict[str, str] = {}
    for name, _, found in parts:
        for text in found:
            # Copies differ in their line breaks.
            text = first.setdefault(" ".join(text.split()), text)
            names = owners.setdefault(text, [])
            if name not in names:
                names.append(name)
    lines = ["What rusd's packages hold, and under which licences. The texts follow.", ""]
    lines += [f"{name}{': ' + said if said else ''}" for name, said, _ in parts]
    for text, names in owners.items():
        lines += ["", "=" * 80, ", ".join(names), "=" * 80, "", text]
    return "\n".join(lines) + "\n"
