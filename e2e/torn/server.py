"""A member as a process, and requests to its JSON gateway."""

import http.client
import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from . import strace

TIMEOUT_SECONDS = 60
POLL_SECONDS = 0.03
# A read that was sent during an election may wait for its server's own timeout. It is faster to send another.
READ_TIMEOUT_SECONDS = 5

Json = dict[str, Any]
T = TypeVar("T")


class Failure(Exception):
    """A server has not done what it must."""


class RequestError(Failure):
    """A request has failed. It may still take effect."""


@dataclass(frozen=True)
class Programs:
    rusd: Path
    etcd: Path
    # The version of `etcd`, which rusd emulates.
    version: str

    def snapshot_flags(self, entries: int) -> list[str]:
        """Returns flags for a snapshot after every `entries` entries, which soon purges what came before it."""
        experimental = "experimental-" if self.version.startswith("3.5.") else ""
        catch_up = f"--{experimental}snapshot-catchup-entries=5"
        return [f"--snapshot-count={entries}", catch_up, "--max-wals=1", "--max-snapshots=2"]


def election_flags(timeout_ms: int) -> list[str]:
    return [f"--heartbeat-interval={min(100, timeout_ms // 10)}", f"--election-timeout={timeout_ms}"]


@dataclass(frozen=True)
class Member:
    """A member's name and addresses. The ports are fixed, since the check has its own network namespace."""

    name: str
    client_port: int

    @property
    def peer_url(self) -> str:
        return f"http://127.0.0.1:{self.client_port + 1}"

    def flags(self, cluster: Sequence["Member"]) -> list[str]:
        client_url = f"http://127.0.0.1:{self.client_port}"
        return [
            f"--name={self.name}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            "--initial-cluster=" + ",".join(f"{member.name}={member.peer_url}" for member in cluster),
        ]

    def request(self, path: str, body: Json | None = None, timeout: float = TIMEOUT_SECONDS) -> Json:
        connection = http.client.HTTPConnection("127.0.0.1", self.client_port, timeout=timeout)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(body or {}))
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise RequestError(f"{path}: {error!r}") from error
        finally:
            connection.close()
        if response.status != http.client.OK:
            raise RequestError(f"{path}: {text[:200].decode(errors='replace')}")
        return dict(json.loads(text))


# The member whose disk is modelled.
TRACED = Member("traced", 2379)


class Server:
    def __init__(self, process: subprocess.Popen[bytes], log: Path, is_traced: bool) -> None:
        self.process = process
        self.log = log
        self.is_traced = is_traced

    def wait_for(self, what: str, attempt: Callable[[], T | None]) -> T:
        """Repeats `attempt` until it has a result. Fails if the server exits or the time is up."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        last_error = ""
        while self.process.poll() is None and time.monotonic() < deadline:
            try:
                if result := attempt():
                    return result
            except RequestError as error:
                last_error = f" ({error})"
            time.sleep(POLL_SECONDS)
        outcome = f"timed out{last_error}" if self.process.poll() is None else "exited"
        raise Failure(f"{outcome} before {what}: {self.last_words()}")

    def has_logged(self, message: str) -> bool:
        return f'"msg":"{message}' in self.log.read_text(errors="replace")

    def last_words(self) -> str:
        """Returns the first fatal line of the log, or else its last line."""
        lines = self.log.read_text(errors="replace").splitlines() or [""]
        return next((line for line in lines if re.search(r'"(fatal|panic)"|^panic', line)), lines[-1])[:600]

    def stop(self) -> None:
        self.send_signal(signal.SIGTERM)
        try:
            self.process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise Failure(f"does not stop: {self.last_words()}") from None

    def send_signal(self, number: signal.Signals) -> None:
        if self.process.poll() is not None:
            return
        pid = self.process.pid
        # The server is strace's child, and strace exits with it.
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split() if self.is_traced else []
        with suppress(ProcessLookupError):
            os.kill(int(children[0]) if children else pid, number)


@contextmanager
def running(program: Path, root: Path, flags: Sequence[str], trace: Path | None = None) -> Iterator[Server]:
    """Runs a server on `root/data`, with its log beside `root`, and kills it at the end unless it has stopped."""
    command = [*(strace.command_prefix(trace) if trace else []), str(program), f"--data-dir={root}/data", *flags]
    log = root.with_suffix(".log")
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)
    server = Server(process, log, is_traced=trace is not None)
    try:
        yield server
    finally:
        server.send_signal(signal.SIGKILL)
        process.wait()
