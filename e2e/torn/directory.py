"""Converts between a state of the modelled disk and a real directory."""

import ctypes
import os
import shutil
import struct
import time
from pathlib import Path

from .disk import DiskState, FileImage

# See crates/storage/src/wal/sync_watermark.rs.
WATERMARK_NAME = "rusd-synced.tmp"
WATERMARK_IDENTITY_OFFSET = 48
WATERMARK_CHECKSUM_OFFSET = 72
HOUR_NS = 3600 * 10**9

# See statx(2).
AT_EMPTY_PATH = 0x1000
STATX_BTIME = 0x800
STATX_BYTES = 256
STATX_BTIME_OFFSET = 80


def read_state(root: Path) -> DiskState:
    state: DiskState = {}
    images: dict[int, FileImage] = {}
    for path in sorted(root.rglob("*")):
        status = path.stat()
        if path.is_file() and status.st_ino not in images:
            images[status.st_ino] = FileImage(path.read_bytes().rstrip(b"\0"), status.st_size, status.st_mtime_ns)
        state[str(path.relative_to(root))] = images.get(status.st_ino)
    return state


def write_state(state: DiskState, root: Path) -> None:
    """Replaces the directory `root` with `state`."""
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(mode=0o700, parents=True)
    written: dict[FileImage, Path] = {}
    for name, image in state.items():
        path = root / name
        if image is None:
            path.mkdir(mode=0o700)
        elif image in written:
            path.hardlink_to(written[image])
        else:
            write_file(image, path)
            written[image] = path


def write_file(image: FileImage, path: Path) -> None:
    with path.open("wb") as file:
        is_watermark = path.name == WATERMARK_NAME and any(image.data)
        file.write(rebind_watermark(image.contents(), file.fileno()) if is_watermark else image.data)
        file.truncate(image.size)
    if image.mtime_ns:
        os.utime(path, ns=(image.mtime_ns, image.mtime_ns))


def rebind_watermark(watermark: bytes, descriptor: int) -> bytes:
    """Gives the WAL's sync watermark the identity of its new file.

    rusd would otherwise take the directory for a copy, and accept a WAL that is shorter than the watermark says.
    """
    assert watermark == with_checksum(watermark[:WATERMARK_CHECKSUM_OFFSET]), f"{WATERMARK_NAME} has a new format"
    # No file of the state may seem to have been written after the watermark.
    written_ns = time.time_ns() + HOUR_NS
    identity = struct.pack(">3Q", os.fstat(descriptor).st_ino, creation_time_ns(descriptor), written_ns)
    return with_checksum(watermark[:WATERMARK_IDENTITY_OFFSET] + identity)


def with_checksum(words: bytes) -> bytes:
    return words + struct.pack(">Q", crc32c(words + bytes(8)))


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def creation_time_ns(descriptor: int) -> int:
    status = ctypes.create_string_buffer(STATX_BYTES)
    if ctypes.CDLL(None, use_errno=True).statx(descriptor, b"", AT_EMPTY_PATH, STATX_BTIME, status):
        raise OSError(ctypes.get_errno(), "statx failed")
    seconds, nanoseconds = struct.unpack_from("qI", status, STATX_BTIME_OFFSET)
    return int(seconds * 10**9 + nanoseconds)
