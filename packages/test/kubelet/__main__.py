"""Boots one Kubernetes node and runs scenarios on it. Needs root. Start it with `make kubelet`."""

import argparse
import os
import shutil
import subprocess
import sys
import time
import traceback
from pathlib import Path

import build
import chart

from . import control_plane, guest, images, lifecycle, losses, network, tools, volumes
from .kubeadm_page import kubeadm
from .processes import RUN, log
from .release import CHART, in_namespace
from .site_loss import site_loss

CHART_SCENARIOS = {
    scenario.__name__.replace("_", "-"): scenario for scenario in [*lifecycle.SCENARIOS, *losses.SCENARIOS, site_loss]
}
SCENARIOS = [*CHART_SCENARIOS, "kubeadm"]


def enter_namespaces() -> None:
    """Starts this program again as the first process of new namespaces, so that no server can outlive it."""
    environment = {
        "PATH": f"{tools.BIN}:{os.environ['PATH']}",
        "PYTHONPATH": os.environ["PYTHONPATH"],
        "HOME": str(RUN),
        "KUBECONFIG": str(control_plane.KUBECONFIG),
    }
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    os.execvpe("unshare", [*unshare, sys.executable, *sys.orig_argv[1:], "--in-namespaces"], environment)


def boot(program: Path) -> None:
    log(f"booting; the logs are in {RUN}")
    shutil.rmtree(RUN, ignore_errors=True)
    RUN.mkdir(mode=0o700)
    CHART.write_bytes(chart.archive(build.own_version(), 0))
    network.create()
    control_plane.issue_credentials()
    guest.boot(images.pack(program))
    control_plane.launch()
    guest.wait_until_ready()
    # QEMU has it open, and its space is freed however the run ends.
    (RUN / "disk").unlink()
    volumes.provide()


def passes(name: str) -> bool:
    log(f"== {name}")
    began = time.monotonic()
    try:
        if name in CHART_SCENARIOS:
            with in_namespace(name) as release:
                CHART_SCENARIOS[name](release)
        else:
            kubeadm()
    except (AssertionError, OSError, subprocess.TimeoutExpired):
        log(f"== {name} FAILED\n{traceback.format_exc()}")
        return False
    log(f"== {name} passed in {time.monotonic() - began:.0f} s")
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="rusd")
    parser.add_argument("--in-namespaces", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("names", nargs="*", default=SCENARIOS, help=f"default: {' '.join(SCENARIOS)}")
    options = parser.parse_args()
    if unknown := set(options.names) - set(SCENARIOS):
        parser.error(f"no scenario {', '.join(unknown)}; there are {', '.join(SCENARIOS)}")
    if not options.program.is_file():
        parser.error(f"no program {options.program}")
    if os.geteuid() != 0:
        parser.error("needs root, for debootstrap and the tap device")
    if not options.in_namespaces:
        tools.install()
        guest.base()
        enter_namespaces()
    boot(options.program.resolve())
    failed = [name for name in options.names if not passes(name)]
    print(f"kubelet: {len(options.names) - len(failed)} passed, {len(failed)} failed", *failed)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
