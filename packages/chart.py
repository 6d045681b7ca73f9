"""Packs the Helm chart as `helm package` would, but reproducibly and without Helm."""

import sys
from pathlib import Path

import archives
from archives import File

SOURCE = Path(__file__).resolve().parent / "helm"


def archive(version: str, time: int) -> bytes:
    """The links to the alerts, the dashboard and the defaults become files."""
    if f"\nversion: {version}\nappVersion: {version}\n" not in (SOURCE / "Chart.yaml").read_text():
        sys.exit(f"packages: version and appVersion in {SOURCE}/Chart.yaml must be {version}, as in Cargo.toml")
    files = [File(str(path.relative_to(SOURCE)), path.read_bytes()) for path in SOURCE.rglob("*") if path.is_file()]
    return archives.gz(archives.tar(files, time, "rusd/"))
