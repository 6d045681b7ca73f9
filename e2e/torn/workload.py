"""Clients that write, and know what a member may serve after a crash at any time.

Each client makes one request at a time, on keys and leases of its own. So its share of the store goes through a
sequence of versions. After a crash it must be the last version that was acknowledged, or the one that was in flight.
"""

import base64
import math
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from random import Random

from .server import READ_TIMEOUT_SECONDS, Failure, Json, Member

CLIENTS = 3
KEYS_PER_CLIENT = 20
VALUE_BYTES = (1, 30, 300, 700, 2000, 5000, 20_000, 70_000)
RANDOM_OPERATIONS = ["put"] * 8 + ["txn"] * 3 + ["batch", "delete", "delete", "grant", "revoke"]
NEW_KEYS_PER_TXN = 125
FILL_BYTES = 1_400_000
PAUSE_SECONDS_MAX = 0.03
# The upper bits of a lease's ID are the number of its client.
LEASE_BITS = 32
# A value that can be found in the database file.
MARKER = b"a value to corrupt. " * 1000
MIXED = ["random"] * 15


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


ALL_KEYS = {"key": encode(b"\0"), "range_end": encode(b"\0")}


@dataclass(frozen=True)
class Value:
    digest: int
    lease: int
    # None until the write is acknowledged.
    mod_revision: int | None = None

    def allows(self, served: "Value") -> bool:
        return self in (served, replace(served, mod_revision=None))


@dataclass
class Store:
    """What a member serves, or one client's share of it."""

    keys: dict[str, Value] = field(default_factory=dict)
    leases: set[int] = field(default_factory=set)
    revision: int = 0
    compact_revision: int = -1
    hash_kv: int = 0

    def allows(self, served: "Store") -> bool:
        return (
            self.leases == served.leases
            and self.keys.keys() == served.keys.keys()
            and all(value.allows(served.keys[key]) for key, value in self.keys.items())
            and self.revision <= served.revision
            and self.compact_revision <= served.compact_revision
        )


def read_store(member: Member) -> Store:
    """Reads all keys and leases. The range is linearizable, so the member has applied all that is committed."""
    response = member.request("kv/range", ALL_KEYS, READ_TIMEOUT_SECONDS)
    keys = {
        base64.b64decode(kv["key"]).decode(errors="replace"): Value(
            hash(kv.get("value", "")), int(kv.get("lease", 0)), int(kv["mod_revision"])
        )
        for kv in response.get("kvs", [])
    }
    leases = {int(lease["ID"]) for lease in member.request("lease/leases").get("leases", [])}
    hashed = member.request("maintenance/hashkv")
    revision = int(response["header"]["revision"])
    return Store(keys, leases, revision, int(hashed.get("compact_revision", 0)), hashed.get("hash", 0))


@dataclass
class Version:
    store: Store
    sent_at: float
    acknowledged_at: float = math.inf


class Client:
    def __init__(self, number: int, seed: str) -> None:
        self.number = number
        self.rng = Random(f"{seed}/{number}")
        self.versions = [Version(Store(), 0, 0)]

    def share(self, store: Store) -> Store:
        keys = {key: value for key, value in store.keys.items() if key.startswith(f"{self.number}/")}
        return replace(store, keys=keys, leases={lease for lease in store.leases if lease >> LEASE_BITS == self.number})

    def allows(self, served: Store, crashed_at: float) -> bool:
        oldest = max(i for i, version in enumerate(self.versions) if version.acknowledged_at < crashed_at)
        share = self.share(served)
        return any(version.sent_at < crashed_at and version.store.allows(share) for version in self.versions[oldest:])

    def run(self, member: Member, operations: Iterable[str]) -> None:
        for operation in operations:
            self.perform(member, self.rng.choice(RANDOM_OPERATIONS) if operation == "random" else operation)
            time.sleep(self.rng.uniform(0, PAUSE_SECONDS_MAX))

    def perform(self, member: Member, operation: str) -> None:
        old = self.versions[-1].store
        store = replace(old, keys=dict(old.keys), leases=set(old.leases))
        path, body = self._prepare(operation, store)
        version = Version(store, sent_at=time.time())
        self.versions.append(version)
        response = member.request(path, body)
        version.acknowledged_at = time.time()
        store.revision = int(response.get("header", {}).get("revision", old.revision))
        for key, value in store.keys.items():
            if value.mod_revision is None:
                store.keys[key] = replace(value, mod_revision=store.revision)

    def _prepare(self, operation: str, store: Store) -> tuple[str, Json]:
        """Returns the path and body of a request, and applies its effect to `store`."""
        rng = self.rng
        first, second, third = (str(name) for name in rng.sample(range(KEYS_PER_CLIENT), 3))

        def put(name: str, value: bytes, lease: int = 0) -> Json:
            key = f"{self.number}/{name}"
            store.keys[key] = Value(hash(encode(value)), lease)
            return {"key": encode(key.encode()), "value": encode(value), "lease": lease}

        def delete(name: str) -> Json:
            key = f"{self.number}/{name}"
            store.keys.pop(key, None)
            return {"key": encode(key.encode())}

        def puts(names: Iterable[str], size: int) -> list[Json]:
            return [{"request_put": put(name, self._value(size))} for name in names]

        match operation:
            case "put":
                lease = rng.choice([0, 0, *sorted(store.leases)])
                return "kv/put", put(first, self._value(rng.choice(VALUE_BYTES)), lease)
            case "marker":
                return "kv/put", put("marker", MARKER)
            case "delete":
                return "kv/deleterange", delete(first)
            case "txn":
                deletion = {"request_delete_range": delete(second)}
                return "kv/txn", {"success": [*puts([first], 900), deletion, *puts([third], 40)]}
            case "batch":
                return "kv/txn", {"success": puts((f"batch/{int(first) % 4}/{i}" for i in range(100)), 8)}
            case "new keys":
                return "kv/txn", {"success": puts([f"new/{len(store.keys) + i}" for i in range(NEW_KEYS_PER_TXN)], 1)}
            case "fill":
                # The branch that is not taken fills the WAL, and not the store.
                padding = {"request_put": {"key": encode(b"x"), "value": encode(b"x" * FILL_BYTES)}}
                return "kv/txn", {"success": puts([first], 20), "failure": [padding]}
            case "revoke" if store.leases:
                lease = min(store.leases)
                store.leases.remove(lease)
                store.keys = {key: value for key, value in store.keys.items() if value.lease != lease}
                return "lease/revoke", {"ID": lease}
            case "grant" | "revoke":
                lease = self.number << LEASE_BITS | rng.getrandbits(LEASE_BITS - 1)
                store.leases.add(lease)
                return "lease/grant", {"ID": lease, "TTL": 36_000}
            case "compact":
                store.compact_revision = store.revision
                return "kv/compaction", {"revision": store.revision}
            case "defragment":
                return "maintenance/defragment", {}
        raise ValueError(operation)

    def _value(self, size: int) -> bytes:
        # Zeros look like a sector that was never written.
        return self.rng.randbytes(size) if self.rng.random() < 0.85 else bytes(size) + self.rng.randbytes(4)


class Workload:
    def __init__(self, seed: str) -> None:
        self.clients = [Client(number, seed) for number in range(1, CLIENTS + 1)]

    def run(self, member: Member, operations: Sequence[str]) -> None:
        """Has the first client perform `operations`, while the others make as many random requests."""
        plans = [operations] + [["random"] * min(len(operations), 3 * len(MIXED))] * (CLIENTS - 1)
        with ThreadPoolExecutor(CLIENTS) as pool:
            futures = [pool.submit(client.run, member, plan) for client, plan in zip(self.clients, plans, strict=True)]
            for future in futures:
                future.result()

    @contextmanager
    def in_background(self, member: Member, may_fail: bool = False) -> Iterator[None]:
        """Makes random requests until the block ends. A client stops at its first error."""
        done = threading.Event()

        def operations() -> Iterator[str]:
            while not done.is_set():
                yield "random"

        with ThreadPoolExecutor(CLIENTS) as pool:
            futures = [pool.submit(client.run, member, operations()) for client in self.clients]
            try:
                yield
            finally:
                done.set()
        for error in (future.exception() for future in futures):
            if error and not (may_fail and isinstance(error, Failure)):
                raise error

    def verify(self, served: Store, crashed_at: float) -> None:
        """Fails unless `served` has every write that was acknowledged before the crash, and nothing that was unsent."""
        for client in self.clients:
            if not client.allows(served, crashed_at):
                raise Failure(f"lacks or invents writes of client {client.number}, at revision {served.revision}")
        if sum(len(client.share(served).keys) for client in self.clients) != len(served.keys):
            raise Failure("serves keys that no client wrote")

    def rewind(self, crashed_at: float) -> None:
        """Forgets the requests and responses after a crash from which the scenario continues."""
        for client in self.clients:
            client.versions = [version for version in client.versions if version.sent_at < crashed_at]
            for version in client.versions:
                if version.acknowledged_at >= crashed_at:
                    version.acknowledged_at = math.inf

    def resume(self, served: Store) -> None:
        """Continues from what a restarted member serves, which decides the requests that were in flight."""
        now = time.time()
        self.verify(served, now)
        for client in self.clients:
            client.versions.append(Version(client.share(served), now, now))
