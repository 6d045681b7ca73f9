"""Writes through the Service in the background, and checks that every member has every acknowledged write."""

import base64
import itertools
import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from .processes import CommandError, log, wait_for
from .release import Release, pod_name

PREFIX = "/writes/"
PAUSE_SECONDS = 1
# Two requests that time out on a stopped pod, and an election.
OUTAGE_SECONDS_MAX = 60


class Writer:
    def __init__(self, release: Release) -> None:
        self.release = release
        self.keys = (f"{PREFIX}{number}" for number in itertools.count())
        # The revision of each key.
        self.acknowledged: dict[str, int] = {}
        self.cluster_ids: set[int] = set()

    def put(self) -> bool:
        key = next(self.keys)
        with suppress(CommandError):
            header = json.loads(self.release.etcdctl("put", key, key, "-wjson"))["header"]
            self.acknowledged[key] = header["revision"]
            self.cluster_ids.add(header["cluster_id"])
        return key in self.acknowledged

    @contextmanager
    def writing(self, members: int = 3) -> Iterator[None]:
        """Writes during the block and until so many members are ready, and then verifies."""
        wait_for("a first write", self.put)
        stop, times = threading.Event(), [time.monotonic()]

        def write() -> None:
            while not stop.wait(PAUSE_SECONDS):
                if self.put():
                    times.append(time.monotonic())

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
            self.release.wait_until_ready(members)
            count = len(times)
            wait_for("a last write", lambda: len(times) > count)
        finally:
            stop.set()
            thread.join()
        self.verify(members)
        outage = max(later - earlier for earlier, later in itertools.pairwise(times))
        log(f"the longest time between two writes was {outage:.0f} s")
        assert outage <= OUTAGE_SECONDS_MAX

    def write_some(self, members: int = 3) -> None:
        with self.writing(members):
            pass

    def verify(self, members: int = 3) -> None:
        """The pods are exactly the voters of one cluster, and each has each write at its acknowledged revision."""
        self.release.wait_until_ready(members)
        listed = self.release.query("member", "list")["members"]
        roles = sorted((member.get("name", ""), member.get("isLearner", False)) for member in listed)
        assert roles == [(pod_name(ordinal), False) for ordinal in range(members)], listed
        for ordinal in range(members):
            response = self.release.query("get", "--prefix", PREFIX, ordinal=ordinal)
            self.cluster_ids.add(response["header"]["cluster_id"])
            intact = [row for row in response.get("kvs", []) if row["key"] == row["value"]]
            stored = {base64.b64decode(row["key"]).decode(): row["mod_revision"] for row in intact}
            lost = self.acknowledged.items() - stored.items()
            assert not lost, f"{pod_name(ordinal)} lacks {sorted(lost)}"
        assert len(self.cluster_ids) == 1, f"several clusters have served: {self.cluster_ids}"
        log(f"{members} members have all {len(self.acknowledged)} acknowledged writes")
