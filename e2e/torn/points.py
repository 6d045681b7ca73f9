"""Chooses the system calls at which the power fails.

Most of a trace is the WAL's fsyncs, so calls are grouped into kinds, such as `starting: rename wal`, and the states are
spread over the kinds.
"""

import os
import re
from collections import Counter, defaultdict
from random import Random

from .strace import DESCRIPTOR_PATH, PATH_ARGUMENT, Syscall

CRASH_CALLS = re.compile(r"f(data)?sync|ftruncate|(rename|unlink)(at2?)?")
META_PAGE_WRITES = (", 4096, 0", ", 4096, 4096")
# A kind's share of the states, by the first pattern that matches. The engine, fjall, has many kinds and can be rebuilt.
WEIGHTS = [
    (r"^starting: .*(fjall|touch)", 1),
    (r"fjall", 2),
    (r"^replacing: ", 24),
    (r"^fdatasync .*(\.wal|/db|meta page)$", 24),
    (r"", 4),
]


def classify(calls: list[Syscall], phases: dict[str, range]) -> dict[int, str]:
    """Maps the index of each call that can be a crash point to its kind. A phase is a range of indexes."""
    kinds = {}
    wrote_meta_page = False
    for index, call in enumerate(calls):
        if call.name == "pwrite64" and "/snap/db>" in call.arguments:
            wrote_meta_page = call.arguments.endswith(META_PAGE_WRITES)
        if not CRASH_CALLS.fullmatch(call.name):
            continue
        kind = f"{re.sub('at2?$', '', call.name)} {generic_path(call)}"
        if wrote_meta_page and kind.endswith("sync snap/db"):
            kind += ", meta page"
        kinds[index] = "".join(f"{name}: " for name, span in phases.items() if index in span) + kind
    return kinds


def generic_path(call: Syscall) -> str:
    """Returns the last path of a call, within the member's directory, with N for numbers and random names."""
    named = PATH_ARGUMENT.findall(call.arguments)
    path = os.path.join(*named[-1]) if named else re.findall(r"<([^>]*)>", call.arguments)[-1]
    path = re.sub(rf"^{DESCRIPTOR_PATH}\d+/|^.*/disk/(data/(member/)?)?|^.*/(?=disk$)", "", path)
    return re.sub(r"(?<=\.tmp)\w{6}$|(?<=received\.).*|[0-9a-f]{16}|\d+", "N", path)


def weight(kind: str) -> int:
    return next(weight for pattern, weight in WEIGHTS if re.search(pattern, kind))


def choose(kinds: dict[int, str], count: int, tried: Counter[str], rng: Random) -> Counter[int]:
    """Returns how many of `count` states to draw at each index. Kinds that were `tried` before get fewer."""
    indexes: dict[str, list[int]] = defaultdict(list)
    for index, kind in kinds.items():
        indexes[kind].append(index)
    weights = {kind: weight(kind) for kind in indexes}
    planned = tried.copy()
    points: Counter[int] = Counter()
    for _ in range(count if indexes else 0):
        kind = min(indexes, key=lambda kind: (planned[kind] + rng.random()) / weights[kind])
        planned[kind] += 1
        # The first calls of a kind often differ from the later ones.
        candidates = indexes[kind][:2] if rng.random() < 1 / 3 else indexes[kind]
        points[rng.choice(candidates)] += 1
    return points
