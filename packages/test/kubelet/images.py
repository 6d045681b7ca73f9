"""Packs programs for the guest. Unlike a release, they may be linked dynamically, and nothing is compressed."""

import gzip
import re
import subprocess
from pathlib import Path
from typing import Any

import archives
import build
from archives import File

from .processes import RUN, run
from .tools import BIN

# archives.images puts every image below library/.
ETCD_REPOSITORY = "library"
ETCD_VERSION = "3.5.17"
ETCD_TAG = f"{ETCD_VERSION}-0"


def libraries(*programs: Path) -> list[File]:
    # ldd fails for a static program, and lists nothing.
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    return [File(path[1:], Path(path).read_bytes(), 0o755) for path in set(re.findall(r"(/\S+) \(0x", listed))]


def image(settings: dict[str, dict[str, Any]], files: list[File]) -> bytes:
    return archives.images(settings, files, "amd64", 0, "1970-01-01T00:00:00Z", compress=False)


def image_of(names: list[str], program: Path, *arguments: str) -> bytes:
    files = [File(f"bin/{program.name}", program.read_bytes(), 0o755), *libraries(program)]
    return image({name: {"Env": ["PATH=/bin"], "Cmd": [program.name, *arguments]} for name in names}, files)


def pack(rusd: Path) -> dict[str, bytes]:
    """rusd's images and tar archive, and the images of etcd and of a pod's sandbox, by file name."""
    run("strip", "-o", RUN / "rusd", rusd)
    paths = {"etcd": RUN / "rusd"} | {name: BIN / name for name in build.TOOLS}
    programs = {name: path.read_bytes() for name, path in paths.items()}
    settings = build.image_settings(build.own_version(), {"3.5": build.release(rusd, "3.5")})
    name = f"rusd-v{build.own_version()}-linux-amd64"
    return {
        f"{name}-image.tar": image(settings, build.image_files(programs, []) + libraries(*paths.values())),
        f"{name}.tar.gz": gzip.compress(archives.tar(build.tar_files(programs, []), 0, f"{name}/"), 0),
        "etcd-image.tar": image_of([f"etcd:{ETCD_TAG}", "etcd:latest"], BIN / "etcd"),
        "pause-image.tar": image_of(["pause:1"], Path("/bin/sleep"), "infinity"),
    }
