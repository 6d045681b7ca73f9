"""Starts rusd and then etcd on a crash state, and checks what they serve."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from .corruption import is_corrupt
from .directory import write_state
from .disk import DiskState
from .server import TRACED, Failure, Member, Programs, Server, election_flags, running
from .workload import Store, Workload, encode, read_store

# The exit codes of `rusd check-data`.
SOUND, REPAIRABLE, DAMAGED = range(3)
ELECTION_TIMEOUT_MS = 200
REPAIRED_MESSAGE = "exchanged the store"
# A repair from a peer would hide a store that the crash has damaged.
REPAIR_MESSAGES = ("stores differ", "gave up the store", REPAIRED_MESSAGE)


@dataclass(frozen=True)
class Peer:
    """A stopped member that the traced one needs for a quorum."""

    member: Member
    flags: list[str]
    state: DiskState


@dataclass(frozen=True)
class Verifier:
    programs: Programs
    workload: Workload
    scratch: Path
    # Those of the traced member.
    flags: list[str]
    peer: Peer | None = None

    def faults(self, state: DiskState, crashed_at: float) -> list[str]:
        """Returns what is wrong with the servers on `state`."""
        # etcd has no checksums, and would serve the corrupt value.
        checks = {"rusd": self._check_rusd} | ({} if is_corrupt(state) else {"etcd": self._check_etcd})
        shutil.rmtree(self.scratch, ignore_errors=True)
        faults, stores = [], []
        for name, check in checks.items():
            root = self.scratch / name
            write_state(state, root)
            try:
                stores.append(asdict(check(state, root, crashed_at)))
            except Failure as failure:
                faults.append(f"{name}: {failure}")
        if differences := [field for store in stores[1:] for field in store if store[field] != stores[0][field]]:
            faults.append(f"rusd and etcd differ in {', '.join(differences)}")
        return faults

    def keep(self, state: DiskState, target: Path) -> None:
        """Saves the state that was checked last, with its peer, the servers' logs and their flags."""
        shutil.rmtree(target, ignore_errors=True)
        write_state(state, target / TRACED.name)
        (target / f"{TRACED.name}.flags").write_text(" ".join(self.flags) + "\n")
        if self.peer:
            write_state(self.peer.state, target / "peer")
            (target / "peer.flags").write_text(" ".join(self.peer.flags) + "\n")
        for log in self.scratch.glob("*.log"):
            shutil.copy(log, target)

    def _check_rusd(self, state: DiskState, root: Path, crashed_at: float) -> Store:
        # Before its first WAL, the directory is not yet a member's.
        if any(path.startswith("data/member/wal/") and path.endswith(".wal") for path in state):
            self._check_data(root, "before a start", DAMAGED if is_corrupt(state) else REPAIRABLE)
        with self._cluster(self.programs.rusd, root) as server:
            store = self._check_service(server, crashed_at)
            if is_corrupt(state):
                server.wait_for("it repaired its store", lambda: server.has_logged(REPAIRED_MESSAGE))
            elif alarms := [message for message in REPAIR_MESSAGES if server.has_logged(message)]:
                raise Failure(f"logs {alarms[0]!r}, although nothing has corrupted its store")
            server.stop()
        self._check_data(root, "after a start", SOUND)
        return store

    def _check_etcd(self, _state: DiskState, root: Path, crashed_at: float) -> Store:
        with self._cluster(self.programs.etcd, root) as server:
            return self._check_service(server, crashed_at)

    @contextmanager
    def _cluster(self, program: Path, root: Path) -> Iterator[Server]:
        timing = election_flags(ELECTION_TIMEOUT_MS)
        with ExitStack() as servers:
            if self.peer:
                peer_root = root.with_name(f"peer-of-{root.name}")
                write_state(self.peer.state, peer_root)
                servers.enter_context(running(self.programs.rusd, peer_root, [*self.peer.flags, *timing]))
            yield servers.enter_context(running(program, root, [*self.flags, *timing]))

    def _check_service(self, server: Server, crashed_at: float) -> Store:
        store = server.wait_for("it served", lambda: read_store(TRACED))
        self.workload.verify(store, crashed_at)
        if peer := self.peer:
            if store != server.wait_for("its peer served", lambda: read_store(peer.member)):
                raise Failure("serves another store than its peer")
        server.wait_for("it took a write", lambda: TRACED.request("kv/put", {"key": encode(b"after the crash")}))
        return store

    def _check_data(self, root: Path, when: str, worst: int) -> None:
        command = [str(self.programs.rusd), "check-data", str(root / "data")]
        result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if not SOUND <= result.returncode <= worst:
            findings = " | ".join(line for line in result.stdout.splitlines() if not line.startswith("ok"))
            raise Failure(f"check-data exits with {result.returncode} {when}: {findings[:600]}")
