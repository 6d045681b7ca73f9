"""The scenario of a single member. It runs four times on one directory, and each run starts on what the last has left.

So the states include those of a first start, and of recoveries from a kill, from a power cut and from a stop.
"""

import re
import time

from . import points
from .crashes import CrashTest, share
from .directory import write_state
from .disk import PAGE_BYTES, Disk
from .server import TRACED
from .strace import Syscall
from .verify import Verifier
from .workload import MIXED, NEW_KEYS_PER_TXN, Workload, read_store

SNAPSHOT_COUNT = 25
MAINTENANCE = [*MIXED, "put", "compact", *MIXED, "defragment", *MIXED]
# More than the 64 MB of a WAL segment, so that the member begins a second one and purges the first.
NEW_SEGMENT = ["fill"] * 46 + [*MIXED, "put", "compact", *MIXED]
PURGE_SECONDS = 2
LOAD_BEFORE_STOP_SECONDS = 0.3
RUNS = 4


class SingleMember:
    def __init__(self, test: CrashTest) -> None:
        self.test = test
        self.workload = Workload(f"{test.options.seed}/{test.name}")
        self.flags = [*TRACED.flags([TRACED]), *test.options.programs.snapshot_flags(SNAPSHOT_COUNT)]
        self.verifier = Verifier(test.options.programs, self.workload, test.scratch / "state", self.flags)

    def record(self, operations: list[str], idle_seconds: float = 0) -> tuple[list[Syscall], dict[int, str]]:
        """Runs the member and stops it under load. Returns its calls and the kinds of their crash points."""
        with self.test.traced(self.flags) as server:
            self.workload.resume(server.wait_for("it served", lambda: read_store(TRACED)))
            served_at = time.time()
            self.workload.run(TRACED, operations)
            time.sleep(idle_seconds)
            with self.workload.in_background(TRACED, may_fail=True):
                time.sleep(LOAD_BEFORE_STOP_SECONDS)
                server.stop()
        calls = self.test.read_trace()
        # A start lasts until the member serves and has synced its database.
        synced = next(i for i, call in enumerate(calls) if "sync" in call.name and "/snap/db>" in call.arguments)
        served = sum(call.time < served_at for call in calls)
        return calls, points.classify(calls, {"starting": range(max(served, synced + 1))})

    def run_until_kill(self, states: int) -> None:
        """Ends before the fsync of a meta page. The next run sees that page, although it is not durable."""
        calls, kinds = self.record(["new keys"] * (self.test.options.keys // NEW_KEYS_PER_TXN) + MAINTENANCE)
        syncs = [index for index, kind in kinds.items() if re.search("sync .*meta page", kind)]
        self.replay_prefix(calls[: self.test.rng.choice(syncs[len(syncs) // 2 :])], kinds, states)
        write_state(self.test.disk.cached(), self.test.root)

    def run_until_power_cut(self, states: int) -> None:
        """Ends after the last write of several sectors to the WAL, so that the next run may find a torn record."""
        calls, kinds = self.record(MAINTENANCE)
        last = max(i for i, call in enumerate(calls) if ".wal>" in call.arguments and len(call.data) > PAGE_BYTES)
        self.replay_prefix(calls[: last + 1], kinds, states)
        state = self.test.disk.crash(self.test.rng)
        write_state(state, self.test.root)
        self.test.disk = Disk(state)

    def run_until_stop(self, states: int, operations: list[str], idle_seconds: float = 0) -> None:
        self.test.replay_to_stop(*self.record(operations, idle_seconds), states, self.verifier)

    def replay_prefix(self, calls: list[Syscall], kinds: dict[int, str], states: int) -> None:
        """Continues as if the rest of the run had not happened."""
        kinds = {index: kind for index, kind in kinds.items() if index < len(calls)}
        self.test.replay(calls, kinds, states, self.verifier)
        self.workload.rewind(calls[-1].time)


def single_member(test: CrashTest, states: int) -> None:
    member = SingleMember(test)
    member.run_until_kill(share(states, 0, RUNS))
    member.run_until_power_cut(share(states, 1, RUNS))
    member.run_until_stop(share(states, 2, RUNS), MAINTENANCE)
    member.run_until_stop(share(states, 3, RUNS), NEW_SEGMENT, PURGE_SECONDS)
