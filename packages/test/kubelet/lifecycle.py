"""Scenarios of planned changes: installs, upgrades, scaling, TLS, and the takeover of Bitnami's chart."""

import copy
from pathlib import Path

from machine import expect

from .images import ETCD_TAG, ETCD_VERSION
from .network import NODE_NAME
from .processes import RUN, error_of, run, wait_for
from .release import SLOW_NODE, TIMEOUT, Release, get, pod_name
from .writer import Writer

CERTIFICATES = """
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for side in client peer; do
  mkdir -p $side
  $new -subj /CN=$side-ca -keyout $side/ca.key -out $side/ca.crt
  $new -subj /CN=store -CA $side/ca.crt -CAkey $side/ca.key -keyout $side/key.pem -out $side/cert.pem \\
    -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:*.store-etcd-headless.$0,DNS:store-etcd.$0"
done
"""
LIKE_BITNAMI = Path(__file__).with_name("like-bitnami")
DRY_RUN = "--dry-run=server"


def requires_login(release: Release) -> None:
    anonymous = copy.copy(release)
    anonymous.user = []
    # A client certificate names a user, who has no role.
    reason = "permission denied" if release.tls else "user name is empty"
    wait_for(reason, lambda: reason in error_of(lambda: anonymous.etcdctl("put", "a", "b")))


def install(release: Release) -> None:
    """With no values at all."""
    release.follow("helm: Install", {"etcdctl": "etcdctl --dial-timeout=1m --command-timeout=1m"}, slice(1))
    expect(run("kubectl", "logs", pod_name(0)), f'"memory-limit":{512 << 20}')
    requires_login(release)
    release.log_in()
    writer, pods = Writer(release), release.pod_ids()
    with writer.writing():
        release.follow("helm: Install", blocks=slice(1, None))
    assert release.pod_ids() == pods
    wait_for("a budget of one", lambda: get("pdb/store-etcd")["status"]["disruptionsAllowed"] == 1)
    expect(error_of(lambda: release.upgrade("auth.rbac.rootPassword=other", DRY_RUN)), "differs from the Secret")

    run("helm", "uninstall", "store")
    wait_for("the pods to end", lambda: not release.pods())
    release.install("auth.rbac.create=true")
    writer.verify()


def broken_install(release: Release) -> None:
    """The image is missing, and then a value is wrong. The manual's steps correct one after the other."""

    def repair(settings: str) -> None:
        release.follow("helm: Repair a first install", {"image.registry=registry.example": settings})

    def all_wait_with(reason: str) -> bool:
        return [reason in str(pod["status"]) for pod in release.pods()] == [True] * 3

    wrong = "image.tag=missing,image.pullPolicy=Never,autoCompactionRetention=nonsense"
    release.helm("install", SLOW_NODE, f"--set=auth.rbac.create=false,{wrong}")
    wait_for("three pods without an image", lambda: all_wait_with("ErrImageNeverPull"))
    repair("image.tag=")
    wait_for("three crashed members", lambda: all_wait_with("nonsense"))
    repair("autoCompactionRetention=1h,auth.rbac.create=true")
    release.log_in()
    Writer(release).write_some()
    requires_login(release)


def upgrade(release: Release) -> None:
    release.install()
    writer, members = Writer(release), release.member_ids()
    with writer.writing():
        run("kubectl", "cordon", NODE_NAME)
        run("kubectl", "delete", "pod", pod_name(0))
        wait_for("a pending pod", lambda: len(release.pods()) == 3)
        pods = release.pod_ids()
        expect(error_of(lambda: release.upgrade("etcdVersion=3.6,preUpgradeJob.timeout=20s")), "pre-upgrade")
        expect(run("kubectl", "logs", "job/store-etcd-check", "-c", "ready"), pod_name(0))
        assert release.pod_ids() == pods
        run("kubectl", "uncordon", NODE_NAME)
        release.upgrade("etcdVersion=3.6")
    for ordinal in range(3):
        expect(release.http(ordinal, "/metrics"), 'server_version="3.6')

    with writer.writing():
        release.upgrade("autoCompactionRetention=nonsense")
        wait_for("a crash", lambda: "nonsense" in run("kubectl", "logs", pod_name(2)))
        release.upgrade("autoCompactionRetention=1h", "--no-hooks")
    assert release.member_ids() == members
    expect(error_of(lambda: release.upgrade("containerPorts.peer=2381", DRY_RUN)), "peer URLs would change")


def scale(release: Release) -> None:
    release.install()
    writer, pods = Writer(release), release.pod_ids()
    with writer.writing(5):
        release.follow("helm: Upgrade and scale")
    surplus = f"{release.member_ids()[pod_name(4)]:x}"
    wait_for("a surplus leader", lambda: release.etcdctl("move-leader", surplus, ordinal=release.leader()))
    with writer.writing(3):
        release.upgrade("replicaCount=3")
    assert release.pod_ids() == pods
    assert len(get("pvc")["items"]) == 5
    expect(error_of(lambda: release.upgrade("replicaCount=5", DRY_RUN)), "kubectl delete pvc data-store-etcd-3")


def single(release: Release) -> None:
    """One member grows to three, is rolled back to one, and gets authentication."""
    release.install("auth.peer.secureTransport=true,auth.peer.useAutoTLS=true", members=1)
    writer = Writer(release)
    with writer.writing(3):
        release.upgrade("replicaCount=3")
    unguarded = "replicaCount=1,preUpgradeJob.enabled=false"
    expect(error_of(lambda: release.upgrade(unguarded, DRY_RUN)), "needs preUpgradeJob.enabled")
    with writer.writing(1):
        run("helm", "rollback", "store", TIMEOUT)
    release.upgrade("auth.rbac.create=true")
    release.log_in()
    writer.verify(1)
    assert get("configmap/store-etcd-seeds")["data"]["SELF_JOIN"] == "join", "the surplus volumes may hold data"
    requires_login(release)


def tls(release: Release) -> None:
    run("bash", "-ec", CERTIFICATES, release.domain, cwd=RUN)
    release.follow("helm: TLS", {"--values -": f"{SLOW_NODE} --values -"})
    release.wait_until_ready()
    release.log_in()
    release.tls = [f"--cacert={RUN}/client/ca.crt", f"--cert={RUN}/client/cert.pem", f"--key={RUN}/client/key.pem"]
    with Writer(release).writing():
        release.follow("helm: Replace a member")
        release.wait_until_ready()
        release.upgrade("logLevel=info")
    requires_login(release)
    for side, port in {"client": 2379, "peer": 2380}.items():
        # TLS 1.2 rejects a missing certificate within the handshake, so the error is always the same.
        curl = ["curl", "-sS", "--tls-max", "1.2", "--cacert", RUN / side / "ca.crt"]
        expect(error_of(lambda: run(*curl, f"https://{release.host(0)}:{port}/version")), "alert")


def install_etcd(release: Release, tag: str) -> None:
    release.helm("install", SLOW_NODE, f"--set=etcdImage=etcd:{tag},auth.token.type=jwt", chart=LIKE_BITNAMI)
    release.wait_until_ready()
    release.log_in()
    release.query("user", "add", release.user[0].removeprefix("--user="))
    release.etcdctl("auth", "enable")


def takeover(release: Release) -> None:
    install_etcd(release, ETCD_TAG)
    expect(error_of(lambda: release.helm("upgrade", "--set=etcdVersion=3.5", DRY_RUN)), f"runs etcd {ETCD_VERSION}")

    writer, members = Writer(release), release.member_ids()
    with writer.writing():
        release.follow("helm: Take over from Bitnami's chart")
    assert release.member_ids() == members
    for ordinal in range(3):
        expect(release.http(ordinal, "/metrics"), "rusd_disk_full")
        assert "by other rules" not in run("kubectl", "logs", pod_name(ordinal))
    requires_login(release)
    with writer.writing():
        release.follow("helm: Replace a member")


def latest_takeover(release: Release) -> None:
    """The image's tag names no release, so only the Job can reject a wrong one."""
    install_etcd(release, "latest")
    writer, members, pods = Writer(release), release.member_ids(), release.pod_ids()
    expect(error_of(lambda: release.helm("upgrade", DRY_RUN)), "names no exact release")
    expect(run("kubectl", "exec", pod_name(0), "--", "etcd", "--version"), ETCD_VERSION)
    section = "helm: Take over from Bitnami's chart"
    with writer.writing():
        expect(error_of(lambda: release.follow(section, {ETCD_VERSION: "3.5.36"})), "pre-upgrade")
        expect(run("kubectl", "logs", "job/store-etcd-check", "-c", "ready"), f"runs etcd {ETCD_VERSION}")
        assert release.pod_ids() == pods
        release.follow(section)
    assert release.member_ids() == members
    for ordinal in range(3):
        expect(release.http(ordinal, "/metrics"), "rusd_disk_full")


def old_takeover(release: Release) -> None:
    """Releases of Bitnami's older charts are rejected until they are prepared. No pod needs to run."""
    run("kubectl", "cordon", NODE_NAME)
    common = f"--set=etcdImage=etcd:{ETCD_TAG},etcdVersion={ETCD_VERSION},withoutComponent=true"
    release.helm("install", common, "--set=removeMemberOnContainerTermination=true", chart=LIKE_BITNAMI)
    expect(error_of(lambda: release.helm("upgrade")), "removeMemberOnContainerTermination=false")
    run("helm", "uninstall", "store", "--cascade=foreground", "--wait")

    release.helm("install", common, chart=LIKE_BITNAMI)
    wait_for("the pods", lambda: len(get("pods")["items"]) == 3)
    expect(error_of(lambda: release.helm("upgrade")), "--cascade=orphan")
    run("kubectl", "delete", "statefulset", "store-etcd", "--cascade=orphan")
    expect(error_of(lambda: release.helm("upgrade")), "Give its pods the labels")
    run("kubectl", "label", "pods", "--all", "app.kubernetes.io/component=etcd")
    release.helm("upgrade", "--no-hooks")
    wait_for("the pods' adoption", lambda: all("ownerReferences" in pod["metadata"] for pod in release.pods()))


SCENARIOS = [install, broken_install, upgrade, scale, single, tls, takeover, latest_takeover, old_takeover]
