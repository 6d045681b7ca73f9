"""Traces a member, replays the trace into the modelled disk, and has crash states verified on the way."""

import re
import time
from collections import Counter
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from . import points, strace
from .directory import read_state, write_state
from .disk import Disk, DiskState
from .replay import Replayer
from .server import Programs, Server, running
from .strace import Syscall
from .verify import Verifier

AFTER_STOP = "after a stop"
AFTER_STOP_SHARE = 0.06


@dataclass(frozen=True)
class Options:
    programs: Programs
    seed: int
    # Further flags of the traced member, and further keys in its store.
    flags: list[str]
    keys: int
    # Patterns of kinds: the only ones that get states, and the fsyncs that the model leaves out.
    only: str
    ignore_fsync: str | None
    # Where states with faults are saved.
    keep: Path


@dataclass
class Tally:
    """Crash states by their kind."""

    tried: Counter[str] = field(default_factory=Counter)
    failed: Counter[str] = field(default_factory=Counter)


class CrashTest:
    """The traced member of one scenario, and the model of its disk."""

    def __init__(self, name: str, options: Options, recording: Path, scratch: Path) -> None:
        self.name = name
        self.options = options
        self.rng = Random(f"{options.seed}/{name}")
        # The real directory that `disk` models.
        self.root = recording / "disk"
        self.root.mkdir(mode=0o700)
        self.scratch = scratch
        self.disk = Disk()
        self.tally = Tally()
        self._trace_file = scratch / "trace"
        self._trace = strace.Trace([], [])
        self._next_position = 0

    def traced(self, flags: list[str]) -> AbstractContextManager[Server]:
        return running(self.options.programs.rusd, self.root, [*flags, *self.options.flags], self._trace_file)

    def read_trace(self) -> list[Syscall]:
        """Returns the calls of the traced process, which has ended."""
        with self._trace_file.open(encoding="latin1") as lines:
            self._trace = strace.parse(lines, self.root, self._next_position)
        self._trace_file.unlink()
        self._next_position = self._trace.calls[-1].returned + 1
        return self._trace.calls

    def replay(self, calls: list[Syscall], kinds: dict[int, str], states: int, verifier: Verifier) -> None:
        """Applies `calls` to the disk. The power fails `states` times, just before one of them returns."""
        wanted = {index: kind for index, kind in kinds.items() if re.search(self.options.only, kind)}
        chosen = points.choose(wanted, states, self.tally.tried, self.rng)
        replayer = Replayer(self.disk, self.root)
        for index, call in enumerate(calls):
            for _ in range(chosen[index]):
                self._crash(kinds[index], call.time, verifier)
            ignored = self.options.ignore_fsync
            if not (ignored and call.name.endswith("sync") and re.search(ignored, kinds.get(index, ""))):
                replayer.apply(call)

    def replay_to_stop(self, calls: list[Syscall], kinds: dict[int, str], states: int, verifier: Verifier) -> None:
        """The same for the whole trace of a member that has stopped. A few states are from after the stop."""
        after_stop = round(states * AFTER_STOP_SHARE) if re.search(self.options.only, AFTER_STOP) else 0
        self.replay(calls, kinds, states - after_stop, verifier)
        self._compare_with_directory()
        for _ in range(after_stop):
            self._crash(AFTER_STOP, time.time(), verifier)

    def _compare_with_directory(self) -> None:
        """Checks the model itself: it must have the files that the member has left."""
        modelled = self.disk.cached()
        differences = differing_paths(modelled, read_state(self.root))
        unexplained = [path for path in differences if not self._trace.is_uncertain(path)]
        assert not unexplained, f"the model has not followed the real directory in {unexplained}"
        if differences:
            # The engine's threads work until the process exits. Their last calls count as not made.
            write_state(modelled, self.root)

    def _crash(self, kind: str, crashed_at: float, verifier: Verifier) -> None:
        state = self.disk.crash(self.rng)
        faults = verifier.faults(state, crashed_at)
        self.tally.tried[kind] += 1
        if faults:
            self.tally.failed[kind] += 1
            target = self.options.keep / f"{self.name}-{self.options.seed}-{self.tally.tried.total()}"
            verifier.keep(state, target)
            print(f"FAILED at {kind}, kept in {target}", *faults, sep="\n    ", flush=True)


def differing_paths(first: DiskState, second: DiskState) -> list[str]:
    def contents(state: DiskState, path: str) -> bytes | None:
        image = state[path]
        return image.contents() if image else None

    changed = {path for path in first.keys() & second.keys() if contents(first, path) != contents(second, path)}
    return sorted(changed | (first.keys() ^ second.keys()))


def share(total: int, part: int, parts: int) -> int:
    """Divides `total` into `parts` whole numbers, and returns the one with the index `part`."""
    return total * (part + 1) // parts - total * part // parts
