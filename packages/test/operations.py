#!/usr/bin/env python3
"""Follows the pages of docs/operations as written, on Debian hosts with systemd. Needs root.

operations.py [NAME…]   all scenarios, or those whose names begin with a NAME
"""

import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

import kubeadm
import minio
import places
from machine import expect
from manual import ROOT, Manual, booted, sections

# A container engine inside a container cannot create cgroups.
ENGINE = {
    "etc/containers/containers.conf": '[containers]\ncgroups = "disabled"\n[engine]\ncgroup_manager = "cgroupfs"\n',
    "etc/containers/policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}\n',
}
# No progress bars.
QUIET = {"etc/apt/apt.conf.d/quiet": 'quiet "2";\nDpkg::Use-Pty "0";\n'}
SET_UP = "cluster: Three members with TLS"
HEALTHY = "until etcdctl endpoint health --cluster; do sleep 1; done"
# The pages restore to "10s ago".
RESTORE_AGE_SECONDS = 10


def serves(manual: Manual, voters: int = 3) -> None:
    """Each voter has the greeting and accepts a write."""
    manual.run(HEALTHY)
    members = manual.run("etcdctl member list")
    assert len(re.findall(r", started, .*, false$", members, re.MULTILINE)) == voters, members
    for host in list(manual.hosts)[:voters]:
        expect(manual.run("etcdctl get greeting; etcdctl put a b", host), "greeting\nhello\nOK")


def runs(manual: Manual, package: str) -> None:
    """The service on every host is this package's, and has the data."""
    for installed in manual.everywhere("systemctl is-active etcd; dpkg -l rusd etcd-server 2>/dev/null || true"):
        expect(installed, f"ii  {package} ")
    for metrics in manual.everywhere("curl -s 127.0.0.1:2381/metrics || curl -s 127.0.0.1:2379/metrics"):
        assert ("rusd_disk_full" in metrics) == (package == "rusd"), f"the running server is not {package}"
    serves(manual, len(manual.hosts))


def restored(manual: Manual) -> None:
    """The greeting is back, the revision has not gone backwards, and older revisions are compacted."""
    serves(manual)
    expect(manual.run("etcdctl endpoint status --write-out=fields"), '"Revision" : 10000000')
    expect(manual.run("etcdctl get greeting --rev 2 || true"), "has been compacted")


def spoil_greeting(manual: Manual) -> None:
    """Overwrites the greeting, which was intact RESTORE_AGE_SECONDS before this returns."""
    time.sleep(RESTORE_AGE_SECONDS)
    manual.run("etcdctl put greeting spoiled; sleep 2")


def printed_bump(output: str) -> dict[str, str]:
    return {"--bump-revision 1000000000": re.findall(r"--bump-revision \d+", output)[-1]}


def install(manual: Manual) -> None:
    manual.follow("install: Debian and Ubuntu")
    runs(manual, "rusd")
    manual.follow("install: Other Linux systems")
    expect(manual.run("/usr/local/bin/rusd --version"), "rusd Version")
    manual.follow("install: Container")


def cluster(manual: Manual) -> None:
    manual.follow(SET_UP)
    runs(manual, "rusd")
    curl = "curl -sf --cacert /etc/etcd/ca.crt"
    admin = f"{curl} --cert /etc/etcd/admin.crt --key /etc/etcd/admin.key"
    manual.run(f"{admin} https://10.0.0.2:2379/version")
    expect(manual.run(f"{curl} https://10.0.0.2:2379/version || echo rejected"), "rejected")
    expect(manual.run(f"{admin} https://10.0.0.2:2380/version || echo rejected"), "rejected")
    manual.follow("cluster: Enable authentication")
    expect(manual.run('etcdctl --user "app:$(cat app.password)" get greeting || true'), "permission denied")
    manual.follow("cluster: Restart or remove members from a script")
    serves(manual, voters=1)


def migrate(manual: Manual) -> None:
    manual.follow(SET_UP, {"./rusd_*.deb": "etcd-server etcd-client"})
    runs(manual, "etcd-server")
    manual.follow("migrate: From etcd to rusd")
    runs(manual, "rusd")
    manual.follow("migrate: Back to etcd")
    runs(manual, "etcd-server")


def etcd_beside_spare_host(manual: Manual) -> Manual:
    """Sets up etcd with some history on all hosts but m4, and returns those."""
    voters = Manual({name: host for name, host in manual.hosts.items() if name != "m4"})
    voters.follow(SET_UP, {"./rusd_*.deb": "etcd-server etcd-client"})
    voters.run("etcdctl put gone a; etcdctl put gone b; etcdctl compact 4; etcdctl del gone")
    return voters


def trial_on_a_copy(manual: Manual) -> None:
    voters = etcd_beside_spare_host(manual)
    later_write = {"scp trial.db": "etcdctl put later c; scp trial.db"}
    expect(manual.follow("migrate: Try it on a copy", later_write), "rusd has the same keys")
    expect(manual.run("cat etcd.hash", "m4"), '"compact_revision":4')
    runs(voters, "etcd-server")


def trial_as_a_learner(manual: Manual) -> None:
    voters = etcd_beside_spare_host(manual)
    checked = manual.follow("migrate: Try it as a learner")
    expect(checked, "the learner m4 holds the same as", "entries behind, and is rusd")
    assert "m4" not in voters.run("etcdctl member list")
    runs(voters, "etcd-server")


def debian12(manual: Manual) -> None:
    manual.run("apt-get install -y etcd-server etcd-client; etcdctl put greeting hello")
    expect(manual.run("etcd --version"), "etcd Version: 3.4")
    manual.run("apt-get install -y ./rusd_*.deb; etcdctl put since rusd")
    runs(manual, "rusd")
    manual.run("""until curl -s localhost:2379/version | grep '"etcdcluster":"3.5'; do sleep 1; done""")
    manual.follow("migrate: Back to etcd 3.4")
    runs(manual, "etcd-server")
    expect(manual.run("etcdctl get since"), "rusd")


def upgrade(manual: Manual) -> None:
    manual.follow(SET_UP)
    for section, version in [("upgrade: A newer etcd version", "3.7"), ("upgrade: Downgrade", "3.6")]:
        manual.follow(section)
        serves(manual)
        for status in manual.everywhere("etcdctl endpoint status"):
            expect(status, f", {version}.")


def backup(manual: Manual) -> None:
    manual.follow(SET_UP)
    manual.follow("backup: Take a snapshot")
    manual.run("etcdctl del greeting")
    manual.follow("backup: Restore a snapshot")
    restored(manual)


def history(manual: Manual) -> None:
    manual.follow(SET_UP)
    manual.follow("backup: Record history")
    manual.follow("backup: Undo a deletion")
    serves(manual)
    spoil_greeting(manual)
    saved = manual.follow("backup: Restore to a point in time")
    manual.follow("backup: Restore a snapshot", printed_bump(saved))
    restored(manual)
    manual.run("until rusd history show --from /var/lib/etcd-history | grep 'branch 2'; do sleep 1; done")


def site_loss(manual: Manual) -> None:
    manual.follow(SET_UP)
    shutil.copy(places.s3_server(), manual.hosts["m1"].root / "usr/local/bin")
    server = f"env {' '.join(minio.SETTINGS)} HOME=/srv minio server --address 127.0.0.1:{minio.PORT} /srv/s3"
    manual.run(f"""mkdir -p /srv/s3/{minio.BUCKET}; systemd-run {server}
printf {shlex.quote(minio.client_settings("127.0.0.1"))} >/etc/etcd/bucket.env
until curl -sf 127.0.0.1:{minio.PORT}/minio/health/cluster; do sleep 1; done""")
    manual.follow("site-loss: Prepare with systemd")
    expect(manual.run("curl -s 127.0.0.1:2382/metrics; systemctl list-timers"), "rusd_history_gaps 0", "history-verify")
    manual.run("systemctl stop etcd-history")
    manual.everywhere("systemctl stop etcd; rm -r /var/lib/etcd/default; mkdir /var/lib/etcd/default")
    manual.follow("site-loss: Restore with systemd")
    restored(manual)
    manual.run("systemctl start etcd-history; systemctl start etcd-history-verify")


def monitor(manual: Manual) -> None:
    manual.follow(SET_UP)
    expect(manual.follow("monitor: Check a cluster"), "sound")
    manual.follow("monitor: Alerts")
    cases = (ROOT / "testdata/alerts-test.yml").read_text().replace("../docs/", "/usr/share/doc/rusd/docs/")
    expect(manual.run(f"echo {shlex.quote(cases)} >cases.yml; promtool test rules cases.yml"), "SUCCESS")
    manual.run("for key in pods/a/1 pods/b/2 secrets/a/1; do etcdctl put /registry/$key x; done")
    expect(manual.follow("monitor: Find what fills the store"), " /registry/pods/\n", "Compaction would free")
    names = set(re.findall(r"\b(?:etcd|process)_\w+", (ROOT / "docs/alerts.yml").read_text()))
    assert len(names) > 5, names
    # Those about received snapshots appear with the first one.
    for name in (name for name in names if "snapshot_receive" not in name):
        # Metrics about peers appear after half a minute.
        manual.run(f"until curl -s 127.0.0.1:2381/metrics | grep -q ^{name}; do sleep 1; done")


def quota(manual: Manual) -> None:
    # Compaction is made as slow as on a large store, so that a defragmentation can overtake it.
    settings = """ETCD_QUOTA_BACKEND_BYTES=16777216
ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT=1
ETCD_EXPERIMENTAL_COMPACTION_SLEEP_INTERVAL=200ms
"""
    manual.follow(SET_UP, {"ETCD_NAME=": f"{settings}ETCD_NAME="})
    put = "head -c 1000000 /dev/zero | tr '\\0' x | etcdctl put big"
    manual.run(f"for _ in $(seq 100); do {put} || break; done")
    expect(manual.run("etcdctl put a b || true"), "database space exceeded")
    manual.follow("recover: Disk full")
    manual.everywhere(f"{put}; {put}")
    serves(manual)


def recover(manual: Manual) -> None:
    manual.follow(SET_UP)
    manual.follow("recover: Check a data directory")
    manual.run("systemctl stop etcd", "m3")
    manual.follow("recover: Replace a member")
    serves(manual)
    for host in ("m2", "m3"):
        manual.run("systemctl stop etcd; rm -r /var/lib/etcd/default", host)
    rejected = manual.run("etcdctl --command-timeout=3s put a b || true")
    assert "OK" not in rejected, rejected
    manual.follow("recover: Lost quorum")
    serves(manual, voters=1)


def kubernetes(manual: Manual) -> None:
    kubeadm.init(manual)
    manual.follow("kubernetes: Prepare the nodes")
    manual.run("etcdctl put greeting hello")
    manual.follow("kubernetes: Migrate")
    serves(manual)
    manual.follow("monitor: Check a cluster")
    # The section starts the recorder and then saves, so the wait goes between its blocks.
    wait = f"sleep {RESTORE_AGE_SECONDS}; etcdctl put greeting spoiled; sleep 2\n"
    saved = manual.follow("kubernetes: Record history", {"rusd history save": f"{wait}rusd history save"})
    manual.follow("kubernetes: Restore", printed_bump(saved))
    restored(manual)


Scenario = Callable[[Manual], None]
ON_ONE_HOST: list[Scenario] = [install, debian12]
ON_THREE_HOSTS: list[Scenario] = [
    cluster,
    migrate,
    upgrade,
    backup,
    history,
    site_loss,
    monitor,
    quota,
    recover,
    kubernetes,
]
ON_FOUR_HOSTS: list[Scenario] = [trial_on_a_copy, trial_as_a_learner]


def play(scenario: Scenario) -> None:
    packages = {f"root/{file.name}": file for file in (ROOT / "target/packages").iterdir()}
    base = places.debian12() if scenario is debian12 else places.host()
    hosts = 1 if scenario in ON_ONE_HOST else 4 if scenario in ON_FOUR_HOSTS else 3
    with booted(base, hosts, {**ENGINE, **QUIET, **packages}) as manual:
        scenario(manual)


def main() -> None:
    # `make kubelet` follows the Helm page.
    source = "".join(path.read_text() for path in [Path(__file__), *Path(__file__).parent.glob("kubelet/*.py")])
    if untested := [section for section in sections() if f'"{section}"' not in source]:
        sys.exit(f"operations.py: no scenario follows {', '.join(untested)}")
    wanted = tuple(sys.argv[1:])
    passed, failed = 0, list[str]()
    for scenario in ON_ONE_HOST + ON_THREE_HOSTS + ON_FOUR_HOSTS:
        if wanted and not scenario.__name__.startswith(wanted):
            continue
        print(f"\n== {scenario.__name__}", flush=True)
        try:
            play(scenario)
            passed += 1
        except AssertionError as error:
            print(error, flush=True)
            failed.append(scenario.__name__)
    print(f"\noperations: {passed} passed, {len(failed)} failed" + "".join(f"\n  {name}" for name in failed))
    sys.exit(1 if failed or not passed else 0)


if __name__ == "__main__":
    main()
