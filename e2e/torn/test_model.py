"""Tests that the model loses what is not durable, keeps what is, and that the clients notice a loss."""

import unittest
from pathlib import Path
from random import Random

from . import strace
from .disk import Disk, FileImage
from .replay import Replayer
from .server import Failure
from .workload import Store, Value, Version, Workload

OLD, NEW = b"o" * 1024, b"n" * 1024
OPEN = 'openat(AT_FDCWD</>, "/disk/db", O_RDWR) = 3</disk/db>'
WRITE = f'pwrite64(3</disk/db>, "{NEW.decode()}", 1024, 0) = 1024'
SYNC = "fdatasync(3</disk/db>) = 0"
CREATE = 'openat(AT_FDCWD</>, "/disk/tmp", O_RDWR|O_CREAT, 0600) = 3</disk/tmp>'
RENAME = 'rename("/disk/tmp", "/disk/db") = 0'
SYNC_DIRECTORY = ['openat(AT_FDCWD</>, "/disk", O_RDONLY) = 4</disk>', "fsync(4</disk>) = 0"]


def outcomes(*calls: str, path: str = "db") -> set[bytes | None]:
    """Returns the contents that `path` may have after `calls` and a power cut. At first, `db` holds OLD."""
    disk = Disk({"db": FileImage(OLD, len(OLD))})
    replayer = Replayer(disk, Path("/disk"))
    # A call may begin with the number of its thread.
    lines = [call if call[0].isdigit() else f"1 0.0 {call}" for call in calls]
    lines = [line if line.endswith(strace.UNFINISHED) else f"{line} <0.1>" for line in lines]
    for call in strace.parse(lines, Path("/disk")).calls:
        replayer.apply(call)
    images = (disk.crash(Random(seed)).get(path) for seed in range(500))
    return {image.contents() if image else None for image in images}


class DiskTest(unittest.TestCase):
    def test_fsync_keeps_a_write(self) -> None:
        self.assertEqual(outcomes(OPEN, WRITE, SYNC), {NEW})

    def test_write_without_fsync_keeps_any_of_its_sectors(self) -> None:
        self.assertEqual(outcomes(OPEN, WRITE), {OLD, NEW, OLD[:512] + NEW[512:], NEW[:512] + OLD[512:]})

    def test_fsync_does_not_cover_a_write_after_its_beginning(self) -> None:
        began, returned = "2 0.0 fdatasync(3</disk/db> <unfinished ...>", "2 0.0 <... fdatasync resumed>) = 0"
        self.assertIn(OLD, outcomes(OPEN, began, WRITE, returned))

    def test_failed_fsync_keeps_nothing(self) -> None:
        self.assertIn(OLD, outcomes(OPEN, WRITE, "fdatasync(3</disk/db>) = -1 EIO (Input/output error)"))

    def test_rename_is_atomic_after_an_fsync_of_the_file(self) -> None:
        self.assertEqual(outcomes(CREATE, WRITE, SYNC, RENAME), {OLD, NEW})

    def test_rename_is_durable_after_an_fsync_of_the_directory(self) -> None:
        self.assertEqual(outcomes(CREATE, WRITE, SYNC, RENAME, *SYNC_DIRECTORY), {NEW})

    def test_rename_may_overtake_the_data(self) -> None:
        self.assertLess({b"", bytes(1024)}, outcomes(CREATE, WRITE, RENAME, *SYNC_DIRECTORY))

    def test_hard_link_shares_later_writes(self) -> None:
        link = 'linkat(AT_FDCWD</>, "/disk/db", AT_FDCWD</>, "/disk/aside", 0) = 0'
        self.assertEqual(outcomes(link, OPEN, WRITE, SYNC, path="aside"), {NEW})

    def test_replay_rejects_a_call_that_it_does_not_model(self) -> None:
        with self.assertRaises(NotImplementedError):
            outcomes(OPEN, 'writev(3</disk/db>, [{iov_base="n", iov_len=1}], 1) = 1')


class TraceTest(unittest.TestCase):
    def test_parse_notes_the_calls_that_an_exit_interrupts(self) -> None:
        lines = [
            '1 0.0 rename("/disk/tmp", "/disk/current") = ?',
            '2 0.0 write(3</disk/table>, "n", 1 <unfinished ...>',
            '3 0.0 unlink("/disk/old" <unfinished ...>',
            "3 0.0 <... unlink resumed>) = ?",
        ]
        trace = strace.parse(lines, Path("/disk"))
        self.assertEqual(trace.calls, [])
        uncertain = ["tmp", "current", "table", "old"]
        self.assertEqual([path for path in [*uncertain, "db"] if trace.is_uncertain(path)], uncertain)


class WorkloadTest(unittest.TestCase):
    def test_verify_accepts_a_write_once_it_is_sent_and_requires_it_once_it_is_acknowledged(self) -> None:
        before, after = Store(revision=1), Store({"1/key": Value(7, 0, 2)}, revision=2)
        workload = Workload("seed")
        workload.clients[0].versions.append(Version(after, sent_at=10, acknowledged_at=20))
        for served, crashed_at in [(before, 5), (before, 15), (after, 15), (after, 25)]:
            workload.verify(served, crashed_at)
        for served, crashed_at in [(after, 5), (before, 25), (Store({"stray": Value(7, 0, 2)}), 5)]:
            with self.assertRaises(Failure):
                workload.verify(served, crashed_at)
