"""Corrupts a value in a member's database file, and recognises the states that still have that file."""

import os
import time
from dataclasses import replace
from pathlib import Path

from .disk import DiskState
from .server import Failure
from .strace import Syscall
from .workload import MARKER

DATABASE = "data/member/snap/db"
CORRUPTION = b"THIS WAS OVERWRITTEN"
# A number that the member does not use.
DESCRIPTOR = 1_000_000


def corrupt_database(root: Path) -> list[Syscall]:
    """Overwrites a part of the value MARKER, durably. Returns the system calls that do the same in the model."""
    path = root / DATABASE
    with path.open("r+b") as file:
        contents = file.read()
        if contents.count(MARKER) != 1:
            raise Failure(f"the database file has {contents.count(MARKER)} copies of the value to corrupt")
        offset = contents.index(MARKER) + len(MARKER) // 2
        now = time.time()
        os.pwrite(file.fileno(), CORRUPTION, offset)
        os.fsync(file.fileno())
    descriptor = f"{DESCRIPTOR}<{path}>"
    calls = [
        ("openat", f'AT_FDCWD</>, "{path}", O_RDWR', b"", DESCRIPTOR),
        ("pwrite64", f'{descriptor}, "", {len(CORRUPTION)}, {offset}', CORRUPTION, len(CORRUPTION)),
        ("fsync", descriptor, b"", 0),
    ]
    return [Syscall(*call, result_path=str(path), began=0, returned=0, time=now) for call in calls]


def insert_calls(calls: list[Syscall], others: list[Syscall]) -> list[Syscall]:
    """Returns the member's `calls`, with those of `corrupt_database` at their time."""
    index = sum(call.time < others[0].time for call in calls)
    position = calls[index - 1].returned
    return [*calls[:index], *(replace(call, began=position + 1, returned=position) for call in others), *calls[index:]]


def is_corrupt(state: DiskState) -> bool:
    database = state.get(DATABASE)
    return database is not None and CORRUPTION in database.data
