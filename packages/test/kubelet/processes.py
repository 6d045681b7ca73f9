"""Runs commands and background servers, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from manual import ROOT

CACHE = ROOT / "target/kubelet"
# Keys, logs and the guest's disk. Each run starts by emptying it.
RUN = CACHE / "run"
# For any one step. An emulated CPU on a busy machine is very slow.
STEP_SECONDS = 600
POLL_SECONDS = 2

T = TypeVar("T")


class CommandError(AssertionError):
    """A command exited with an error. The message has its output."""


def log(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, flush=True)


def run(*command: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    done = subprocess.run(
        command, input=stdin, cwd=cwd, capture_output=True, text=True, timeout=2 * STEP_SECONDS, check=False
    )
    if done.returncode != 0:
        raise CommandError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def error_of(action: Callable[[], object]) -> str:
    """The message of an action that must fail."""
    try:
        result = action()
    except CommandError as error:
        return str(error)
    raise AssertionError(f"expected a failure, but got: {result}")


def start(program: str, *arguments: str | Path) -> None:
    """Starts a server, which ends with the test's PID namespace."""
    with (RUN / f"{program}.log").open("w") as output:
        subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd=RUN)


def wait_for(what: str, attempt: Callable[[], T]) -> T:
    """Repeats an attempt until it returns something true."""
    deadline = time.monotonic() + STEP_SECONDS
    last: object = None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
            last = result
        except (CommandError, OSError) as error:
            last = error
        time.sleep(POLL_SECONDS)
    raise AssertionError(f"waited {STEP_SECONDS} s for {what}; last result: {last}")
