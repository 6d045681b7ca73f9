"""The files that the image takes from the build machine's packages: trusted roots and time zones."""

import sys
from pathlib import Path

from archives import File, symlink

# Mozilla's roots only. The machine's own bundle may also hold private authorities.
ROOTS = Path("/usr/share/ca-certificates/mozilla")
ZONES = Path("/usr/share/zoneinfo")
# Copies with other time scales, and the build machine's own zone.
NOT_ZONES = ("posix", "right", "localtime")


def ca_bundle() -> File:
    roots = sorted(ROOTS.glob("*.crt"))
    if not roots:
        sys.exit(f"packages: there are no certificates in {ROOTS}: apt-get install ca-certificates")
    return File("etc/ssl/certs/ca-certificates.crt", b"".join(root.read_bytes().rstrip() + b"\n" for root in roots))


def time_zones() -> list[File]:
    if not (ZONES / "Asia/Tokyo").is_file():
        sys.exit(f"packages: there are no time zones in {ZONES}: apt-get install tzdata")
    files = []
    for path in sorted(ZONES.rglob("*")):
        if path.is_file() and path.relative_to(ZONES).parts[0] not in NOT_ZONES:
            name = str(path.relative_to("/"))
            is_alias = path.is_symlink() and not path.readlink().is_absolute()
            files.append(symlink(name, str(path.readlink())) if is_alias else File(name, path.read_bytes()))
    return files
