"""Runs a command under strace, and parses the successful system calls on the files below one directory."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

# `replay` rejects those that it does not model, so that a new way to write cannot go unnoticed.
TRACED = """openat write pwrite64 writev pwritev pwritev2 sendfile copy_file_range lseek truncate ftruncate fallocate
    fsync fdatasync rename renameat renameat2 link linkat unlink unlinkat mkdir mkdirat rmdir fcntl dup dup3 statx"""
# rusd reaches its directories through descriptors (crates/base/src/pinned_path.rs).
DESCRIPTOR_PATH = "/proc/self/fd/"
# A path, after the directory that it is relative to if the call takes one.
PATH_ARGUMENT = re.compile(r'(?:<([^>]*)>, )?"([^"]*)"')
UNFINISHED = " <unfinished ...>"
# The arguments, the result, the path of a descriptor that is returned, and the duration.
SUCCESS = re.compile(r"(.*)\) += (\d+)(?:<(.*)>(?:\(deleted\))?)? <([\d.]+)>")


@dataclass(frozen=True)
class Syscall:
    name: str
    # As strace prints them, with each descriptor followed by <its path>, but without the data of a write.
    arguments: str
    data: bytes
    result: int
    result_path: str
    # Positions in the trace. They differ if another thread's call came between.
    began: int
    returned: int
    # When it returned, in seconds since the epoch.
    time: float


@dataclass(frozen=True)
class Trace:
    # In the order in which they returned.
    calls: list[Syscall]
    # The text of calls during which the process exited. They may or may not have taken effect.
    interrupted: list[str]

    def is_uncertain(self, path: str) -> bool:
        """Whether an interrupted call names a file like the one at `path`."""
        name = re.compile(f'[/"]{re.escape(Path(path).name)}[>"]')
        return any(name.search(call) for call in self.interrupted)


def command_prefix(output: Path) -> list[str]:
    options = "--follow-forks --seccomp-bpf -qq -y -x -ttt -T --string-limit=99999999 --abbrev=!statx --signal=none"
    return ["strace", *options.split(), f"--trace={','.join(TRACED.split())}", f"--output={output}"]


def parse(lines: Iterable[str], root: Path, first_position: int = 0) -> Trace:
    below_root = re.compile(f'{re.escape(str(root))}[/>"]|{DESCRIPTOR_PATH}')
    calls: list[Syscall] = []
    interrupted: list[str] = []
    unfinished: dict[str, tuple[int, str, str]] = {}
    for position, line in enumerate(lines, first_position):
        thread, began_at, text = line.rstrip("\n").split(None, 2)
        began = position
        if text.endswith(UNFINISHED):
            unfinished[thread] = position, began_at, text.removesuffix(UNFINISHED)
            continue
        if text.startswith("<... "):
            began, began_at, head = unfinished.pop(thread)
            text = head + text.partition(" resumed>")[2]
        name, _, rest = text.partition("(")
        rest, escaped = split_data(rest) if "write" in name else (rest, "")
        if not below_root.search(rest):
            continue
        if call := SUCCESS.fullmatch(rest):
            arguments, result, result_path, duration = call.groups("")
            data = escaped.encode("latin1").decode("unicode_escape").encode("latin1")[: int(result)]
            returned_at = float(began_at) + float(duration)
            calls.append(Syscall(name, arguments, data, int(result), result_path, began, position, returned_at))
        elif " = ?" in rest:
            interrupted.append(rest)
    return Trace(calls, interrupted + [head for _, _, head in unfinished.values()])


def split_data(text: str) -> tuple[str, str]:
    """Takes the quoted data out of the arguments of a write."""
    head, _, rest = text.partition('"')
    data, _, tail = rest.rpartition('"')
    return f'{head}""{tail}', data
