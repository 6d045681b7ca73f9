"""The loss of a release with all its volumes, and its restore from a bucket."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import minio
from machine import expect

from .losses import serve_nothing, stop_and_wipe
from .network import HOST
from .processes import RUN, log, run, wait_for
from .release import SLOW_NODE, TIMEOUT, Release, get, pod_name
from .writer import Writer

PASSWORD = "sesame"
ON_SLOW_NODE = {"--values store.yaml": f"--values store.yaml {SLOW_NODE}"}
HISTORY = ["--from=s3://backups/etcd", f"--identity={RUN}/identity.txt"]


@contextmanager
def bucket() -> Iterator[None]:
    """Runs MinIO outside the guest, in the test's private network."""
    (RUN / "minio" / minio.BUCKET).mkdir(parents=True)
    (RUN / "bucket.env").write_text(minio.client_settings(HOST))
    command = ["env", *minio.SETTINGS, "minio", "server", f"--address={HOST}:{minio.PORT}", str(RUN / "minio")]
    with (RUN / "minio.log").open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            wait_for("MinIO", lambda: run("curl", "-fsI", f"http://{HOST}:{minio.PORT}/minio/health/cluster"))
            yield
        finally:
            server.kill()


def show(*arguments: str) -> str:
    return run("env", *minio.client_settings(HOST).split(), RUN / "rusd", "history", "show", *HISTORY, *arguments)


def wait_until_recorded(writer: Writer) -> None:
    last = list(writer.acknowledged)[-1]
    wait_for("the last write in the history", lambda: last in show(last, "--at=latest", "--print-value-only"))


def verify(job: str) -> None:
    run("kubectl", "create", "job", job, "--from=cronjob/store-etcd-verify")
    run("kubectl", "wait", "--for=condition=Complete", TIMEOUT, f"job/{job}")
    expect(run("kubectl", "logs", f"job/{job}"), "It is equal to the cluster")


def restore_log(ordinal: int) -> str:
    return run("kubectl", "logs", pod_name(ordinal), "--container=restore")


def lose_everything(release: Release) -> None:
    run("helm", "uninstall", "store", "--wait", TIMEOUT)
    run("kubectl", "delete", "jobs,pvc,secrets,configmaps", "--all")
    wait_for("the pods to end", lambda: not get("pods")["items"])
    release.follow("site-loss: Prepare with the chart", blocks=slice(1, 2))


def site_loss(release: Release) -> None:
    (RUN / "root.password").write_text(PASSWORD)
    release.user = [f"--user=root:{PASSWORD}"]
    writer = Writer(release)
    with bucket():
        release.follow(
            "site-loss: Prepare with the chart", {"history:": "metrics: {enabled: true}\nhistory:"}, slice(2)
        )
        release.follow("site-loss: Prepare with the chart", ON_SLOW_NODE, slice(2, None))
        release.wait_until_ready()
        wait_for("the recorder's snapshot", lambda: "snapshots:" in show())
        writer.write_some()
        wait_until_recorded(writer)
        [recorder] = get("pods", "--selector=app.kubernetes.io/component=history")["items"]
        expect(run("curl", "-sS", f"http://{recorder['status']['podIP']}:9090/metrics"), "rusd_history_gaps 0")
        verify("before")
        at_first_loss, chosen_time = dict(writer.acknowledged), json.loads(show("-wjson"))["last"]["time"]

        lose_everything(release)
        began = time.monotonic()
        release.follow("site-loss: Restore with the chart", ON_SLOW_NODE, slice(1))
        log(f"the install took {time.monotonic() - began:.0f} s")
        expect(restore_log(0), "Its revision is raised to 10000000")
        expect(restore_log(1) + restore_log(2), f"{pod_name(0)} founds the cluster")
        lost_cluster = writer.cluster_ids.pop()
        writer.write_some()
        assert lost_cluster not in writer.cluster_ids and max(writer.acknowledged.values()) > 10**9
        wait_until_recorded(writer)
        verify("after")

        log("the founder loses its volume, and then all members do")
        run("kubectl", "delete", f"pvc/data-{pod_name(0)}", f"pod/{pod_name(0)}")
        writer.write_some()
        expect(restore_log(0), "no cluster is being founded")
        stop_and_wipe(release, 0, 1, 2)
        release.run_only(3)
        serve_nothing(release, 0, 1, 2)

        lose_everything(release)
        at = {"enabled=true": f"enabled=true,startFromHistory.at={chosen_time}"}
        release.follow("site-loss: Restore with the chart", ON_SLOW_NODE | at, slice(1))
        writer.acknowledged = at_first_loss
        writer.cluster_ids.clear()
        assert release.query("get", "--prefix", "/writes/")["header"]["revision"] > 2 * 10**9
        assert max(row["mod_revision"] for row in release.query("get", "--prefix", "/writes/")["kvs"]) < 10**9
        with writer.writing():
            release.follow("site-loss: Restore with the chart", blocks=slice(1, None))
