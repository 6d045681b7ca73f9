"""The formats of the packages: tar, Debian's, and a container image. Equal files, equal bytes."""

import gzip
import hashlib
import io
import json
import lzma
import tarfile
from dataclasses import dataclass
from typing import Any


@dataclass
class File:
    """What a package puts at a path; the path has no slash at its beginning."""

    path: str
    content: bytes = b""
    mode: int = 0o644
    kind: bytes = tarfile.REGTYPE
    link: str = ""


def folder(path: str, mode: int = 0o755) -> File:
    return File(path, mode=mode, kind=tarfile.DIRTYPE)


def symlink(path: str, target: str) -> File:
    return File(path, mode=0o777, kind=tarfile.SYMTYPE, link=target)


def with_folders(files: list[File]) -> list[File]:
    """The files in order, each folder before what is in it."""
    named = {file.path: file for file in files}
    for file in files:
        parts = file.path.split("/")[:-1]
        for depth in range(1, len(parts) + 1):
            path = "/".join(parts[:depth])
            named.setdefault(path, folder(path))
    return [named[path] for path in sorted(named)]


def tar(files: list[File], time: int, prefix: str = "") -> bytes:
    """An uncompressed tar archive in which everything is root's."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for file in with_folders(files):
            info = tarfile.TarInfo(prefix + file.path)
            info.type, info.mode, info.linkname = file.kind, file.mode, file.link
            info.size, info.mtime = len(file.content), time
            info.uname = info.gname = "root"
            archive.addfile(info, io.BytesIO(file.content))
    return out.getvalue()


def gz(data: bytes) -> bytes:
    return gzip.compress(data, 9, mtime=0)


def deb(control: list[File], files: list[File], time: int) -> bytes:
    """A package for dpkg: an ar archive of two tar archives."""
    sums = "".join(
        f"{hashlib.md5(file.content).hexdigest()}  {file.path}\n"
        for file in with_folders(files)
        if file.kind == tarfile.REGTYPE
    )
    control = [*control, File("md5sums", sums.encode())]
    members = [
        ("debian-binary", b"2.0\n"),
        ("control.tar.gz", gz(tar(control, time, "./"))),
        ("data.tar.xz", lzma.compress(tar(files, time, "./"), preset=6)),
    ]
    out = b"!<arch>\n"
    for name, data in members:
        out += f"{name:<16}{time:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n".encode()
        out += data + b"\n" * (len(data) % 2)
    return out


def images(
    settings: dict[str, dict[str, Any]],
    files: list[File],
    architecture: str,
    time: int,
    created: str,
    compress: bool = True,
) -> bytes:
    """Container images with the same files, by name, as `docker save` writes them: an OCI layout, with Docker's
    older index beside it. One layer, compressed by itself, since not all engines take a compressed archive."""
    layer = tar(files, time)
    blobs: dict[str, bytes] = {}

    def blob(data: bytes, kind: str) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = data
        return {"mediaType": kind, "digest": f"sha256:{digest}", "size": len(data)}

    def path(of_blob: dict[str, Any]) -> str:
        return "blobs/" + of_blob["digest"].replace(":", "/")

    def text(value: Any) -> bytes:
        return json.dumps(value, separators=(",", ":")).encode()

    layer_type = "application/vnd.oci.image.layer.v1.tar"
    of_layer = blob(gz(layer), f"{layer_type}+gzip") if compress else blob(layer, layer_type)
    manifests, docker = [], []
    for name, own in settings.items():
        config = {
            "created": created,
            "architecture": architecture,
            "os": "linux",
            "config": own,
            "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
            "history": [{"created": created, "created_by": "rusd"}],
        }
        of_config = blob(text(config), "application/vnd.oci.image.config.v1+json")
        manifest: dict[str, Any] = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": of_config,
            "layers": [of_layer],
        }
        annotations = {
            "io.containerd.image.name": f"docker.io/library/{name}",
            "org.opencontainers.image.ref.name": name.rpartition(":")[2],
        }
        manifests.append(blob(text(manifest), manifest["mediaType"]) | {"annotations": annotations})
        docker.append({"Config": path(of_config), "RepoTags": [name], "Layers": [path(of_layer)]})
    index = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": manifests,
    }
    members = [File(path, data) for path, data in blobs.items()]
    members += [
        File("oci-layout", text({"imageLayoutVersion": "1.0.0"})),
        File("index.json", text(index)),
        File("manifest.json", text(docker)),
    ]
    return tar(members, time)
