"""Starts rusd and etcd on crash states with torn and reordered writes. Needs root. Run it with `make torn-writes`."""

import argparse
import ctypes
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import install_snapshot, repair
from .crashes import CrashTest, Options, Tally, share
from .server import Failure, Programs
from .single import single_member

CLONE_NEWNET = 0x40000000
# The states are written and read many times, and need no durability.
TMPFS = "/dev/shm"
# Each scenario, and its tenths of the states.
SCENARIOS: dict[str, tuple[Callable[[CrashTest, int], None], int]] = {
    "single-member": (single_member, 6),
    "install-snapshot": (install_snapshot, 2),
    "repair-at-start": (partial(repair, while_serving=False), 1),
    "repair-while-serving": (partial(repair, while_serving=True), 1),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="torn", description=__doc__)
    parser.add_argument("--rusd", type=Path, required=True)
    parser.add_argument("--etcd", type=Path, required=True, help="rusd emulates its version")
    parser.add_argument("--states", type=int, default=500, help="crash states, divided among the scenarios")
    parser.add_argument("--seed", type=int, default=1, help="of the load and the crashes; threads still vary a run")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="run only these")
    parser.add_argument("--only", default="", metavar="REGEX", help="crash only at these kinds of system call")
    parser.add_argument("--verbose", action="store_true", help="list the kinds, with their numbers of states")
    parser.add_argument("--ignore-fsync", metavar="REGEX", help="kinds of fsync that the model omits, so that it fails")
    parser.add_argument("--flags", default="", help="further flags of the traced member")
    parser.add_argument("--keys", type=int, default=0, help="further keys of the single member; 50000 save its index")
    parser.add_argument("--keep", type=Path, default=Path("e2e/out/torn"), help="where to save states with faults")
    parser.add_argument("--record-in", help="a directory for the traced member; rusd adapts to its file system")
    return parser.parse_args()


def enter_network_namespace() -> None:
    """Gives this process and its children a loopback interface of their own, where no other server listens."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        sys.exit(f"torn: a network namespace needs root: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def find_programs(rusd: Path, etcd: Path) -> Programs:
    for program in ("strace", "ip", rusd.absolute(), etcd.absolute()):
        if not shutil.which(program):
            sys.exit(f"torn: {program} is missing")
    version = re.findall(r"etcd Version: (\S+)", subprocess.check_output([etcd.absolute(), "--version"], text=True))[0]
    return Programs(rusd.absolute(), etcd.absolute(), version)


def run_scenario(name: str, states: int, options: Options, record_in: str | None) -> tuple[Tally, bool]:
    """Returns the states that were tried, and whether the scenario ran to its end."""
    with (
        TemporaryDirectory(prefix="torn-", dir=record_in) as recording,
        TemporaryDirectory(prefix="torn-", dir=TMPFS) as scratch,
    ):
        test = CrashTest(name, options, Path(recording).resolve(), Path(scratch))
        try:
            SCENARIOS[name][0](test, states)
        except Failure as failure:
            target = options.keep / f"{name}-{options.seed}-recording"
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(recording, target)
            for log in test.scratch.glob("*.log"):
                shutil.copy(log, target)
            print(f"FAILED while recording, kept in {target}\n    {failure}", flush=True)
            return test.tally, False
        return test.tally, True


def main() -> int:
    arguments = parse_arguments()
    programs = find_programs(arguments.rusd, arguments.etcd)
    enter_network_namespace()
    os.environ["RUSD_ETCD_VERSION"] = programs.version
    # Unwinding kills the servers and removes the directories.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    options = Options(
        programs=programs,
        seed=arguments.seed,
        flags=arguments.flags.split(),
        keys=arguments.keys,
        only=arguments.only,
        ignore_fsync=arguments.ignore_fsync,
        keep=arguments.keep,
    )
    tenths = [name for name, (_, count) in SCENARIOS.items() for _ in range(count)]
    tenths = [name for name in tenths if name in (arguments.scenario or SCENARIOS)]
    tried = failed = unfinished = 0
    for name in dict.fromkeys(tenths):
        states = sum(share(arguments.states, i, len(tenths)) for i, owner in enumerate(tenths) if owner == name)
        if not states:
            continue
        began = time.monotonic()
        tally, is_finished = run_scenario(name, states, options, arguments.record_in)
        summary = f"{tally.tried.total()} states of {len(tally.tried)} kinds, {tally.failed.total()} failed"
        print(f"{name}: {summary}, {time.monotonic() - began:.0f} s", flush=True)
        for kind in sorted(tally.tried) if arguments.verbose else []:
            print(f"  {tally.tried[kind]:4} {tally.failed[kind]:4} failed  {kind}")
        tried += tally.tried.total()
        failed += tally.failed.total()
        unfinished += not is_finished
    print(
        f"torn writes, as etcd {programs.version}: {tried} states, {failed} failed, {unfinished} scenarios unfinished"
    )
    return 1 if failed or unfinished or (arguments.states and not tried) else 0


if __name__ == "__main__":
    sys.exit(main())
