"""The scenarios in which a follower's store is replaced: by a leader's snapshot, or by a repair from a peer.

Of three members, the bystander is stopped before the trace begins. So the leader acknowledges a write only once the
traced member has it. A crash state is then started with the bystander and without the leader. These two are a quorum,
in which only the crash state can have the latest writes: no peer makes up for what it has lost.
"""

import time
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass

from . import points
from .corruption import corrupt_database, insert_calls
from .crashes import CrashTest
from .directory import read_state
from .disk import Disk
from .server import TRACED, Member, RequestError, Server, election_flags, running
from .strace import Syscall
from .verify import REPAIRED_MESSAGE, Peer, Verifier
from .workload import ALL_KEYS, MIXED, Workload, encode, read_store

LEADER = Member("leader", 2381)
BYSTANDER = Member("bystander", 2383)
MEMBERS = [TRACED, LEADER, BYSTANDER]
# While a scenario is recorded, only the leader campaigns. An election would fail the clients' requests.
LEADER_ELECTION_MS = 3000
FOLLOWER_ELECTION_MS = 50_000
# Entries between snapshots.
OFTEN, NEVER = 25, 1_000_000
PROBE_SECONDS = 0.2
UNVERIFIED_MARKER = "data/member/rusd.unverified"
INSTALLED_MESSAGE = "applied snapshot"
# The temporary file of a database that another member sends.
RECEIVED_FILE = "db.tmp.rusd.received"


@dataclass(frozen=True)
class Recording:
    calls: list[Syscall]
    kinds: dict[int, str]
    verifier: Verifier


class Cluster:
    def __init__(self, test: CrashTest) -> None:
        self.test = test
        self.programs = test.options.programs
        self.workload = Workload(f"{test.options.seed}/{test.name}")

    def flags(self, member: Member, snapshot_count: int) -> list[str]:
        return [*member.flags(MEMBERS), *self.programs.snapshot_flags(snapshot_count)]

    def start(self, member: Member, snapshot_count: int) -> AbstractContextManager[Server]:
        root = self.test.root if member == TRACED else self.test.scratch / member.name
        timing = election_flags(LEADER_ELECTION_MS if member == LEADER else FOLLOWER_ELECTION_MS)
        return running(self.programs.rusd, root, [*self.flags(member, snapshot_count), *timing])

    def prepare(self, missed: list[str]) -> None:
        """Fills the stores, and stops the leader's followers. The traced member misses the operations `missed`."""
        with self.start(BYSTANDER, NEVER) as bystander:
            with self.start(TRACED, OFTEN) as traced:
                traced.wait_for("it served", lambda: read_store(TRACED))
                self.workload.run(LEADER, ["marker", *MIXED, "put", "compact", *MIXED])
                traced.wait_for("it caught up", lambda: read_store(TRACED))
                # Leaves one copy of each value in the file.
                TRACED.request("maintenance/defragment")
                traced.stop()
            self.workload.run(LEADER, missed)
            bystander.wait_for("the bystander caught up", lambda: read_store(BYSTANDER))
            bystander.stop()

    def record(self, snapshot_count: int, message: str, corrupts: bool = False) -> Recording:
        """Traces the member under load until it has logged `message`, and for some time on its new store."""
        self.test.disk = Disk(read_state(self.test.root))
        peer = Peer(BYSTANDER, self.flags(BYSTANDER, NEVER), read_state(self.test.scratch / BYSTANDER.name))
        flags = self.flags(TRACED, snapshot_count)
        with self.test.traced([*flags, *election_flags(FOLLOWER_ELECTION_MS)]) as server:
            server.wait_for("the leader had a quorum", lambda: read_store(LEADER))
            if corrupts:
                # Not a read of all keys, which would put the value into a cache.
                server.wait_for("it served", lambda: TRACED.request("kv/range", {"key": encode(b"none")}))
                corruption = corrupt_database(self.test.root)
            with self.workload.in_background(LEADER):
                server.wait_for(f"it logged {message!r}", lambda: has_replaced_store(server, message))
                replaced_at = time.time()
            self.workload.run(LEADER, [*MIXED, "put", "compact", *MIXED])
            # A fetched store is compared with a third member's. No write is acknowledged from here on.
            with self.start(BYSTANDER, NEVER):
                server.wait_for("its store was verified", lambda: not (self.test.root / UNVERIFIED_MARKER).exists())
            server.stop()
        calls = self.test.read_trace()
        if corrupts:
            calls = insert_calls(calls, corruption)
        received = next(i for i, call in enumerate(calls) if RECEIVED_FILE in call.result_path)
        replaced = sum(call.time < replaced_at for call in calls)
        kinds = points.classify(calls, {"starting": range(received), "replacing": range(received, replaced)})
        if corrupts:
            # That fsync is not the member's. A crash before it could keep a part of the corruption.
            kinds = {index: kind for index, kind in kinds.items() if calls[index].time != corruption[0].time}
        return Recording(calls, kinds, Verifier(self.programs, self.workload, self.test.scratch / "state", flags, peer))


def has_replaced_store(server: Server, message: str) -> bool:
    # A serving member finds the corruption by this read.
    with suppress(RequestError):
        TRACED.request("kv/range", {**ALL_KEYS, "serializable": True}, timeout=PROBE_SECONDS)
    return server.has_logged(message)


def install_snapshot(test: CrashTest, states: int) -> None:
    """The member has missed entries that the leader has compacted."""
    cluster = Cluster(test)
    with cluster.start(LEADER, OFTEN):
        cluster.prepare(missed=MIXED * 3)
        recording = cluster.record(OFTEN, INSTALLED_MESSAGE)
    test.replay_to_stop(recording.calls, recording.kinds, states, recording.verifier)


def repair(test: CrashTest, states: int, while_serving: bool) -> None:
    """A value in the member's database file is corrupted, before its start or while it serves."""
    cluster = Cluster(test)
    # A snapshot from the leader would replace the store, too.
    with cluster.start(LEADER, NEVER):
        cluster.prepare(missed=MIXED)
        if not while_serving:
            corrupt_database(test.root)
        # After a snapshot of its own, the member could bring the bystander up to date only from its corrupt store.
        recording = cluster.record(NEVER, REPAIRED_MESSAGE, corrupts=while_serving)
    test.replay_to_stop(recording.calls, recording.kinds, states, recording.verifier)
