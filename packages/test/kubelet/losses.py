"""Scenarios in which volumes are lost."""

import time

from machine import expect

from .processes import error_of, log, run, wait_for
from .release import Release, get, pod_name
from .writer import Writer

# Several elections and attempts to join.
OBSERVATION_SECONDS = 25


def stop_and_wipe(release: Release, *ordinals: int) -> None:
    release.run_only(0)
    run("kubectl", "delete", "pvc", *(f"data-{pod_name(ordinal)}" for ordinal in ordinals))


def serve_nothing(release: Release, *ordinals: int) -> None:
    """These members stay alive and not ready, and answer not even a serializable read."""
    for ordinal in ordinals:
        expect(release.http(ordinal, "/livez"), "HTTP 200")
    deadline = time.monotonic() + OBSERVATION_SECONDS
    while time.monotonic() < deadline:
        for ordinal in ordinals:
            expect(release.http(ordinal, "/readyz"), "HTTP 503")
            error_of(lambda: release.etcdctl("get", "a", "--consistency=s", "--command-timeout=3s", ordinal=ordinal))
    for ordinal in ordinals:
        assert get("pod", pod_name(ordinal))["status"]["containerStatuses"][0]["restartCount"] == 0
    log(release.http(ordinals[0], "/readyz"))


def lost_volume(release: Release) -> None:
    """The leader's, a follower's, and the founder's while its peers are down."""
    release.install()
    writer = Writer(release)
    for offset in (0, 1):
        before, victim = release.member_ids(), pod_name((release.leader() + offset) % 3)
        with writer.writing():
            release.follow("helm: Replace a member", {pod_name(1): victim})
        assert [name for name, member in release.member_ids().items() if member != before[name]] == [victim]

    stop_and_wipe(release, 0)
    release.run_only(1)
    serve_nothing(release, 0)
    release.run_only(3)
    writer.write_some()


def lost_quorum(release: Release) -> None:
    release.install("auth.rbac.create=true")
    release.log_in()
    writer = Writer(release)
    writer.write_some()
    stop_and_wipe(release, 0, 1)
    for running in (2, 3):
        release.run_only(running)
        serve_nothing(release, 0, 1)

    release.upgrade(f"recovery.survivor={pod_name(0)}")
    restarted = "--for=jsonpath={.status.containerStatuses[0].lastState.terminated.reason}=Error"
    wait_for("an empty survivor to fail", lambda: run("kubectl", "wait", restarted, f"pod/{pod_name(0)}-recovery"))
    release.follow("helm: Lost quorum", blocks=slice(1))
    expect(error_of(lambda: release.upgrade("recovery.survivor=", "--no-hooks")), "kubectl delete pvc")
    release.follow("helm: Lost quorum", blocks=slice(1, None))
    writer.write_some()


def restore(release: Release) -> None:
    """Every volume is lost, and the recorder's history brings the data back."""
    release.install("auth.rbac.create=true,history.enabled=true")
    release.log_in()
    writer = Writer(release)
    show = "kubectl exec deployment/store-etcd-history -- rusd history show --from /backup/history".split()
    with writer.writing():
        release.upgrade("selfJoin=join")
        wait_for("the recorder's snapshot", lambda: run(*show))
    last = list(writer.acknowledged)[-1]
    wait_for("the last write in the history", lambda: last in run(*show, last, "--at=latest", "--print-value-only"))
    stop_and_wipe(release, 0, 1, 2)
    release.run_only(3)
    serve_nothing(release, 0, 1, 2)

    release.follow("helm: Restore")
    lost_cluster = writer.cluster_ids.pop()
    writer.write_some()
    assert lost_cluster not in writer.cluster_ids and max(writer.acknowledged.values()) > 10**9
    wait_for("the recorder to continue", lambda: "branch 2" in run(*show))


SCENARIOS = [lost_volume, lost_quorum, restore]
