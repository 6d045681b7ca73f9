"""Three PostgreSQL members under Patroni on three etcd members, which are killed or get faulty disks while rows
are written. scripts/patroni.sh starts it in namespaces of its own, so that it may use any port."""

import argparse
import base64
import http.client
import itertools
import json
import os
import shutil
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import psutil
import psycopg2
from patroni.version import __version__ as patroni_version

# Patroni's own defaults: a primary that is gone is replaced within the sum of the first two.
TTL, LOOP_WAIT, RETRY_TIMEOUT = 30, 10, 10
# How long things may take that are not measured: a first start, a member that comes back.
PATIENCE = 100
KEYS = "/service/rows/"
# Seconds for which a disk is faulty: a leader key that is not renewed meanwhile expires.
DISK_FAULT = TTL + LOOP_WAIT

T = TypeVar("T")


class Failed(Exception):
    pass


def until(what: str, found: Callable[[], T | None], seconds: float = PATIENCE) -> T:
    """What `found` returns as soon as that is something."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if value := found():
            return value
        time.sleep(0.1)
    raise Failed(f"{what}: not within {seconds:.0f} s")


def ask(url: str, body: object = None) -> Any:
    """The JSON that a server answers, be it an error; None if it has none."""
    data = None if body is None else json.dumps(body).encode()
    try:
        try:
            with urllib.request.urlopen(urllib.request.Request(url, data), timeout=2) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            return json.load(error)
    except (OSError, ValueError, http.client.HTTPException):
        return None


class Store:
    """The etcd members."""

    def __init__(self, server: str, api: str, folder: Path, logs: Path) -> None:
        self.server, self.api, self.folder, self.logs = server, api, folder, logs
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.urls = {f"e{i}": f"http://127.0.0.1:{2379 + 10 * i}" for i in range(3)}
        for name in self.urls:
            (folder / name).mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m,mode=700", "tmpfs", folder / name], check=True)
            self.start(name)

    def start(self, name: str) -> None:
        peers = {name: url[:-1] + "8" for name, url in self.urls.items()}
        command = [
            *(self.server, "--name", name, "--data-dir", str(self.folder / name)),
            *("--listen-client-urls", self.urls[name], "--advertise-client-urls", self.urls[name]),
            *("--listen-peer-urls", peers[name], "--initial-advertise-peer-urls", peers[name]),
            *("--initial-cluster", ",".join(f"{n}={url}" for n, url in peers.items())),
            *(["--enable-v2"] if self.api == "etcd" else []),
        ]
        with (self.logs / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, name: str) -> None:
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def write_elsewhere(self, name: str, size: int) -> None:
        """Puts a value at another member, so that this one needs its disk."""
        url = next(url for other, url in self.urls.items() if other != name)
        ask(f"{url}/v3/kv/put", {"key": "b3RoZXI=", "value": base64.b64encode(bytes(size)).decode()})

    @contextmanager
    def full_disk(self, name: str) -> Iterator[None]:
        """Takes all free space of a member's disk. An etcd exits, and is started again afterwards."""
        filler = self.folder / name / "filler"
        subprocess.run(["dd", "if=/dev/zero", f"of={filler}", "bs=1M"], stderr=subprocess.DEVNULL, check=False)
        for _ in range(4):
            self.write_elsewhere(name, 900_000)
        yield
        filler.unlink()
        if self.running[name].poll() is not None:
            self.start(name)

    @contextmanager
    def hung_disk(self, name: str) -> Iterator[None]:
        """Blocks every fsync of a member."""
        delay = ["-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=1000s"]
        tracer = subprocess.Popen(["strace", "-qqf", "-o", os.devnull, *delay, "-p", str(self.running[name].pid)])
        try:
            yield
        finally:
            tracer.kill()
            tracer.wait()

    def is_faulty(self, name: str) -> bool:
        self.write_elsewhere(name, 1)
        return (ask(f"{self.urls[name]}/health") or {}).get("health") != "true"

    def used_by(self, pid: int) -> list[str]:
        """The members to which a process has a connection."""
        sockets = [it for it in psutil.net_connections("tcp") if it.pid == pid and it.status == "ESTABLISHED"]
        return [name for name, url in self.urls.items() if any(url.endswith(f":{it.raddr.port}") for it in sockets)]

    def leader(self) -> str | None:
        urls = {self.urls[name]: name for name in self.running}
        command = [os.environ["ETCDCTL"], "--endpoints", ",".join(urls), "endpoint", "status", "-w", "json"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False)
        for member in json.loads(done.stdout or "[]"):
            if member["Status"].get("leader") == member["Status"]["header"]["member_id"]:
                return urls[member["Endpoint"]]
        return None

    def primary(self) -> str | None:
        """Who holds Patroni's leader key, or "" if nobody does; None if no member answers."""
        key = base64.b64encode(f"{KEYS}leader".encode()).decode()
        for name in list(self.running):
            if self.api == "etcd":
                answer = ask(f"{self.urls[name]}/v2/keys{KEYS}leader?quorum=true") or {}
                if "node" in answer:
                    return str(answer["node"]["value"])
                if answer.get("errorCode") == 100:
                    return ""
            else:
                answer = ask(f"{self.urls[name]}/v3/kv/range", {"key": key}) or {}
                if "kvs" in answer:
                    return base64.b64decode(answer["kvs"][0]["value"]).decode()
                if "header" in answer:
                    return ""
        return None


class Database:
    """One PostgreSQL member with its Patroni."""

    def __init__(self, number: int, store: Store, folder: Path, logs: Path) -> None:
        self.name = f"pg{number}"
        self.port, self.rest = 5432 + number, f"127.0.0.1:{8008 + number}"
        self.data, self.config = folder / self.name, folder / f"{self.name}.yml"
        self.log = logs / f"{self.name}.log"
        self.folder = folder
        self.process: subprocess.Popen[bytes] | None = None
        found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: int(path.parts[-3]))
        programs = found[-1].parent if found else Path(shutil.which("initdb") or "").parent
        config = {
            "scope": "rows",
            "name": self.name,
            "restapi": {"listen": self.rest, "connect_address": self.rest},
            store.api: {"hosts": [url.removeprefix("http://") for url in store.urls.values()]},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL,
                    "loop_wait": LOOP_WAIT,
                    "retry_timeout": RETRY_TIMEOUT,
                    "synchronous_mode": True,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": [{"encoding": "UTF8"}, "data-checksums"],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": str(self.data),
                "bin_dir": str(programs),
                "pgpass": str(folder / f"{self.name}.pass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copies"}},
                "parameters": {"unix_socket_directories": str(folder)},
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            },
        }
        # YAML takes JSON.
        self.config.write_text(json.dumps(config))
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "patroni", self.config],
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env=os.environ | {"HOME": str(self.folder), "LC_ALL": "C.UTF-8"},
                user="postgres",
                group="postgres",
                extra_groups=[],
            )

    def stop(self) -> None:
        """Kills Patroni and every process of PostgreSQL, as a machine that loses its power."""
        assert self.process
        postmaster = psutil.Process(int((self.data / "postmaster.pid").read_text().split()[0]))
        patroni = psutil.Process(self.process.pid)
        for process in [patroni, postmaster, *patroni.children(True), *postmaster.children(True)]:
            try:
                process.kill()
            except psutil.NoSuchProcess:
                pass
        self.process.wait()
        self.process = None

    def connect(self) -> Any:
        session = psycopg2.connect(
            host="127.0.0.1", port=self.port, user="postgres", dbname="postgres", connect_timeout=2
        )
        session.autocommit = True
        return session


class Row(NamedTuple):
    """A row whose commit was acknowledged."""

    number: int
    member: str
    timeline: str
    begun: float
    ended: float


@dataclass
class Run:
    store: Store
    databases: list[Database]
    rows: list[Row] = field(default_factory=list)
    # Each with the time and the event of its first sighting.
    disagreements: dict[str, str] = field(default_factory=dict)
    event: str = ""
    numbers: "itertools.count[int]" = field(default_factory=itertools.count)
    over: threading.Event = field(default_factory=threading.Event)

    def write(self, database: Database) -> None:
        """Commits rows through this member whenever it is a primary. Each member has a writer, so that two
        primaries would both get rows."""
        while not self.over.is_set():
            try:
                with closing(database.connect()) as session, session.cursor() as cursor:
                    while not self.over.wait(0.01):
                        cursor.execute("SELECT pg_is_in_recovery()")
                        if cursor.fetchone()[0]:
                            self.over.wait(0.1)
                            continue
                        number, begun = next(self.numbers), time.monotonic()
                        cursor.execute(
                            "INSERT INTO rows VALUES (%s) RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)",
                            (number,),
                        )
                        timeline = cursor.fetchone()[0]
                        self.rows.append(Row(number, database.name, timeline, begun, time.monotonic()))
            except psycopg2.Error:
                self.over.wait(0.1)

    def compare(self) -> None:
        """Notes each primary that the store does not name."""
        sessions: dict[str, Any] = {}
        while not self.over.wait(0.2):
            named = self.store.primary()
            primaries = set()
            for database in self.databases:
                try:
                    session = sessions.get(database.name) or database.connect()
                    sessions[database.name] = session
                    with session.cursor() as cursor:
                        cursor.execute("SELECT pg_is_in_recovery()")
                        if not cursor.fetchone()[0]:
                            primaries.add(database.name)
                except psycopg2.Error:
                    sessions.pop(database.name, None)
            # A change in between is no disagreement.
            if named is not None and primaries - {named} and self.store.primary() == named:
                text = f"{', '.join(sorted(primaries))} while the store names {named or 'nobody'}"
                self.disagreements.setdefault(text, f"{self.event}, at {time.strftime('%T')}")

    def settled(self) -> str | None:
        """The primary's name once all members run and one of them follows it synchronously."""
        for database in self.databases:
            members = (ask(f"http://{database.rest}/cluster") or {}).get("members", [])
            roles = {member["role"]: member["name"] for member in members}
            if (
                len(members) == len(self.databases)
                and all(member["state"] in ("running", "streaming") for member in members)
                and "sync_standby" in roles
                and "leader" in roles
            ):
                return str(roles["leader"])
        return None

    def kept(self) -> set[int]:
        """The rows that the primary has."""
        name = until("a primary", self.settled)
        with closing(self.database(name).connect()) as session, session.cursor() as cursor:
            cursor.execute("SELECT number FROM rows")
            return {number for (number,) in cursor}

    def database(self, name: str) -> Database:
        return next(database for database in self.databases if database.name == name)

    def split(self) -> int:
        """How many rows an old primary acknowledged though a later one had taken some before."""
        first: dict[str, float] = {}
        for row in self.rows:
            first[row.timeline] = min(row.ended, first.get(row.timeline, row.ended))
        return sum(any(row.timeline < other and row.begun > at for other, at in first.items()) for row in self.rows)


LINE = "{:<6} {:<30} {:<11} {:>11} {:>16} {:>12} {:>5}"


def event(run: Run, what: str, kill_primary: bool, kill_leader: bool) -> list[str]:
    """Kills, waits until rows are written again and what was killed is back, and prints a line."""
    run.event = what
    begin = len(run.rows)
    old = until("a settled cluster", run.settled)
    until("rows", lambda: len(run.rows) > begin + 100)
    leader = until("a leader of the store", run.store.leader) if kill_leader else ""
    killed = time.monotonic()
    if leader:
        run.store.stop(leader)
    if kill_primary:
        run.database(old).stop()
    wrong = []
    took = 0.0
    if kill_primary:
        until("a new primary", lambda: (run.store.primary() or old) != old)
        until("a row in the new primary", lambda: run.rows[-1].begun > killed and run.rows[-1].member != old)
        took = time.monotonic() - killed
        if took > TTL + LOOP_WAIT:
            wrong.append(f"a new primary took {took:.1f} s, more than ttl and loop_wait")
    else:
        # As long as it takes Patroni to notice that it lost its store, had it done so.
        time.sleep(LOOP_WAIT + RETRY_TIMEOUT + 5)
    if kill_primary:
        run.database(old).start()
    if leader:
        run.store.start(leader)
    return report(run, what, old, begin, killed, took, wrong)


def disk_event(run: Run, what: str, fault: Callable[[str], AbstractContextManager[None]]) -> list[str]:
    """Gives the member that the primary's Patroni uses a faulty disk, and prints a line. The primary must stay."""
    run.event = what
    begin = len(run.rows)
    old = until("a settled cluster", run.settled)
    until("rows", lambda: len(run.rows) > begin + 100)
    patroni = run.database(old).process
    assert patroni
    wrong, begun = [], time.monotonic()
    # A demotion restarts PostgreSQL, which ends this session even if the same server is promoted again.
    with closing(run.database(old).connect()) as session, session.cursor() as cursor:
        for name in until("a connection of Patroni", lambda: run.store.used_by(patroni.pid)):
            with fault(name):
                until(f"a fault of {name}", lambda: run.store.is_faulty(name))
                time.sleep(DISK_FAULT)
            until(f"the recovery of {name}", lambda: not run.store.is_faulty(name))
        try:
            cursor.execute("SELECT 1")
        except psycopg2.Error:
            wrong.append(f"{old} was demoted")
    return report(run, what, old, begin, begun, 0.0, wrong)


def report(run: Run, what: str, old: str, begin: int, begun: float, took: float, wrong: list[str]) -> list[str]:
    """Checks the rows from `begin` on, and prints the line of an event. `took` is 0 if `old` is to stay the primary."""
    new = until("all members again", run.settled)
    if not took and new != old:
        wrong.append(f"{new} became the primary though {old} was well")
    rows = run.rows[begin:]
    ends = sorted(row.ended for row in rows)
    gap = max(after - before for before, after in itertools.pairwise(ends) if after > begun)
    lost = len({row.number for row in rows} - run.kept())
    if lost:
        wrong.append(f"{lost} acknowledged rows are lost")
    primary = old if new == old else f"{old} -> {new}"
    print(
        LINE.format(run.store.api, what, primary, f"{took:.1f}" if took else "-", f"{gap:.1f}", len(rows), lost),
        flush=True,
    )
    return [f"{run.store.api}, {what}: {text}" for text in wrong]


def measure(server: str, api: str, folder: Path, logs: Path) -> list[str]:
    """All events with one API, and what went wrong."""
    for path in (folder, logs):
        path.mkdir(parents=True)
    shutil.chown(folder, "postgres", "postgres")
    store = Store(server, api, folder, logs)
    databases: list[Database] = []
    run = Run(store, databases)
    threads = []
    try:
        until("a leader of the store", store.leader)
        databases += [Database(i, store, folder, logs) for i in range(3)]
        first = until("a first primary", run.settled)
        with closing(run.database(first).connect()) as session, session.cursor() as cursor:
            cursor.execute("CREATE TABLE rows (number bigint PRIMARY KEY)")
        threads = [threading.Thread(target=run.write, args=(database,)) for database in databases]
        threads.append(threading.Thread(target=run.compare))
        for thread in threads:
            thread.start()
        wrong = disk_event(run, "its member's disk is full", store.full_disk)
        wrong += disk_event(run, "its member's disk hangs", store.hung_disk)
        wrong += event(run, "primary killed", True, False)
        wrong += event(run, "store's leader killed", False, True)
        wrong += event(run, "both killed at once", True, True)
        if not all(thread.is_alive() for thread in threads):
            wrong.append(f"{api}: what writes or compares ended early")
        run.over.set()
        for thread in threads:
            thread.join()
        lost = len({row.number for row in run.rows} - run.kept())
        print(LINE.format(api, "all", "", "", "", len(run.rows), lost), flush=True)
        if lost:
            wrong.append(f"{api}: {lost} acknowledged rows are lost at the end")
        if split := run.split():
            wrong.append(f"{api}: {split} rows were acknowledged by a primary that had a successor")
        return wrong + [f"{api}, {when}: {text}" for text, when in run.disagreements.items()]
    except Failed as error:
        return [f"{api}: {error}"]
    finally:
        run.over.set()
        for database in databases:
            if database.process:
                database.process.terminate()
        for database in databases:
            if database.process:
                database.process.wait()
        for name in list(store.running):
            store.stop(name)


def main() -> int:
    parser = argparse.ArgumentParser(prog="patroni.sh", description="PostgreSQL under Patroni on three members")
    parser.add_argument("--server", help="rusd or etcd; target/quick/rusd unless told")
    parser.add_argument("--api", choices=["etcd3", "etcd"], help="only this one of Patroni's two ways to speak to etcd")
    parser.add_argument("--logs", type=Path, help="a new folder that keeps what all processes print")
    parser.add_argument("--dir", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--logs-by-version", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    server = shutil.which(options.server)
    if not server:
        parser.error(f"there is no program {options.server}")
    if options.logs and options.logs_by_version:
        options.logs /= patroni_version
    if options.logs and options.logs.exists():
        parser.error(f"{options.logs} is there already")
    options.dir.chmod(0o711)
    version = subprocess.run([server, "--version"], stdout=subprocess.PIPE, text=True, check=True).stdout
    print(f"{server}: {version.splitlines()[0]}; Patroni {patroni_version}")
    print(LINE.format("api", "event", "primary", "new after s", "s without writes", "acknowledged", "lost"), flush=True)
    wrong = []
    for api in [options.api] if options.api else ["etcd3", "etcd"]:
        logs = (options.logs or options.dir / "logs") / api
        wrong += measure(os.path.abspath(server), api, options.dir / api, logs)
    print("\n".join(wrong) if wrong else "one primary at every moment, and nothing lost")
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main())
