"""Applies the system calls of one process to the modelled disk."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from .disk import Directory, Disk, File, Inode, Location
from .strace import DESCRIPTOR_PATH, PATH_ARGUMENT, Syscall

THROUGH_DESCRIPTOR = re.compile(DESCRIPTOR_PATH + r"(\d+)/?(.*)")


@dataclass
class OpenFile:
    inode: Inode
    appends: bool = False
    offset: int = 0

    @property
    def file(self) -> File:
        assert isinstance(self.inode, File)
        return self.inode


class Replayer:
    def __init__(self, disk: Disk, root: Path) -> None:
        self.disk = disk
        self.root = root
        self.descriptors: dict[int, OpenFile] = {}

    def apply(self, call: Syscall) -> None:
        match call.name:
            case "openat":
                self._open(call)
            case "write" | "pwrite64":
                self._write(call)
            case "copy_file_range":
                self._copy(call)
            case "lseek":
                self._descriptor(call).offset = call.result
            case "ftruncate":
                self.disk.resize(self._descriptor(call).file, last_number(call), call.returned)
            case "fallocate":
                self._allocate(call)
            case "fsync" | "fdatasync":
                self.disk.sync(self._descriptor(call).inode, call.began)
            case "rename" | "renameat" | "renameat2" if "RENAME_EXCHANGE" not in call.arguments:
                self.disk.rename(*self._locations(call))
            case "link" | "linkat":
                old, new = self._locations(call)
                self.disk.link(new, old.directory.entries[old.name])
            case "mkdir" | "mkdirat":
                self.disk.link(self._locations(call)[0], Directory())
            case "unlink" | "unlinkat" | "rmdir":
                self.disk.unlink(self._locations(call)[0])
            case "fcntl":
                if "F_DUPFD" in call.arguments:
                    self.descriptors[call.result] = self._descriptor(call)
            case "statx":
                self._note_mtime(call)
            case _:
                raise NotImplementedError(f"the model lacks {call.name}({call.arguments})")

    def _descriptor(self, call: Syscall) -> OpenFile:
        return self.descriptors[int(call.arguments.partition("<")[0])]

    def _locations(self, call: Syscall) -> list[Location]:
        return [self._locate(base, path) for base, path in PATH_ARGUMENT.findall(call.arguments)]

    def _locate(self, base: str, path: str) -> Location:
        path = os.path.normpath(os.path.join(base, path))
        if pinned := THROUGH_DESCRIPTOR.fullmatch(path):
            directory = self.descriptors[int(pinned[1])].inode
            assert isinstance(directory, Directory), path
            return directory.locate(pinned[2])
        return self.disk.root.locate(path.removeprefix(str(self.root)))

    def _open(self, call: Syscall) -> None:
        if not Path(call.result_path).is_relative_to(self.root):
            return
        if re.search(r"O_D?SYNC|O_DIRECT\b", call.arguments):
            raise NotImplementedError(f"the model lacks a flag of openat({call.arguments})")
        inode: Inode | None
        if "O_TMPFILE" in call.arguments:
            inode = File()
        elif reopened := re.search(f'"{DESCRIPTOR_PATH}(\\d+)"', call.arguments):
            inode = self.descriptors[int(reopened[1])].inode
        else:
            [location] = self._locations(call)
            inode = location.inode()
            if inode is None and "O_CREAT" in call.arguments:
                inode = File()
                self.disk.link(location, inode)
            elif isinstance(inode, File) and "O_TRUNC" in call.arguments:
                self.disk.resize(inode, 0, call.returned)
        # Another thread may have removed the name while this call ran.
        self.descriptors[call.result] = OpenFile(inode or File(), appends="O_APPEND" in call.arguments)

    def _write(self, call: Syscall) -> None:
        assert len(call.data) == call.result, f"strace has shortened {call.name}({call.arguments})"
        target = self._descriptor(call)
        if call.name == "pwrite64":
            offset = last_number(call)
        else:
            offset = target.file.size if target.appends else target.offset
            target.offset = offset + call.result
        self.disk.write(target.file, offset, call.data, call.returned)

    def _copy(self, call: Syscall) -> None:
        numbers = re.match(r"(\d+)<.*, NULL, (\d+)<.*, NULL, ", call.arguments)
        if not numbers:
            raise NotImplementedError(f"the model lacks the offsets of copy_file_range({call.arguments})")
        source, target = (self.descriptors[int(number)] for number in numbers.groups())
        data = source.file.cached().data[source.offset : source.offset + call.result]
        self.disk.write(target.file, target.offset, bytes(data).ljust(call.result, b"\0"), call.returned)
        source.offset += call.result
        target.offset += call.result

    def _allocate(self, call: Syscall) -> None:
        _, mode, offset, length = call.arguments.rsplit(", ", 3)
        if mode not in ("0", "FALLOC_FL_KEEP_SIZE"):
            raise NotImplementedError(f"the model lacks fallocate({call.arguments})")
        file, end = self._descriptor(call).file, int(offset) + int(length)
        if mode == "0" and end > file.size:
            self.disk.resize(file, end, call.returned)

    def _note_mtime(self, call: Syscall) -> None:
        """Remembers the time that the member has read of an open file, by which it recognises the file later."""
        mtime = re.match(r'\d+<.*, "", .*stx_mtime=\{tv_sec=(\d+), tv_nsec=(\d+)', call.arguments)
        if mtime and isinstance(file := self._descriptor(call).inode, File):
            file.mtime_ns = int(mtime[1]) * 10**9 + int(mtime[2])


def last_number(call: Syscall) -> int:
    return int(call.arguments.rpartition(", ")[2])
