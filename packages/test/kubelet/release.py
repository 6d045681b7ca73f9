"""A Helm release named `store`, in a namespace of its own, and what an operator does with it."""

import base64
import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import build
from manual import sections

from .network import NODE_NAME
from .processes import RUN, STEP_SECONDS, log, run, wait_for

CHART = RUN / f"rusd-{build.own_version()}.tgz"
STATEFUL_SET = "statefulset/store-etcd"
TIMEOUT = f"--timeout={STEP_SECONDS}s"
SLOW_NODE = f"--values={Path(__file__).with_name('slow-node.yaml')}"
REQUEST_SECONDS = 15


def get(*what: str) -> Any:
    return json.loads(run("kubectl", "get", "--output=json", *what))


def pod_name(ordinal: int) -> str:
    return f"store-etcd-{ordinal}"


class Release:
    def __init__(self, namespace: str) -> None:
        self.domain = f"{namespace}.svc.cluster.local"
        # etcdctl's flags.
        self.tls: list[str] = []
        self.user: list[str] = []

    def helm(self, verb: str, *arguments: str, chart: Path = CHART) -> None:
        log(f"helm {verb} {' '.join(argument for argument in arguments if argument != SLOW_NODE)}")
        run("helm", verb, "store", chart, TIMEOUT, *arguments)

    def install(self, *settings: str, members: int = 3) -> None:
        """Installs without authentication, unless the settings enable it."""
        settings = (f"replicaCount={members}", "auth.rbac.create=false", *settings)
        self.helm("install", SLOW_NODE, "--set", ",".join(settings))
        self.wait_until_ready(members)

    def upgrade(self, settings: str, *flags: str) -> None:
        self.helm("upgrade", "--reuse-values", "--set", settings, *flags)

    def follow(self, section: str, edits: Mapping[str, str] | None = None, blocks: slice = slice(None)) -> None:
        """Runs the commands of a section of the manual."""
        log(section)
        script = "".join(sections()[section][blocks])
        for old, new in (edits or {}).items():
            assert old in script, f"{section} no longer has {old}"
            script = script.replace(old, new)
        run("bash", "-ec", script, cwd=RUN)

    def log_in(self) -> None:
        password = base64.b64decode(get("secret/store-etcd")["data"]["etcd-root-password"]).decode()
        self.user = [f"--user=root:{password}"]

    def host(self, ordinal: int | None) -> str:
        return ("store-etcd." if ordinal is None else f"{pod_name(ordinal)}.store-etcd-headless.") + self.domain

    def etcdctl(self, *arguments: str, ordinal: int | None = None) -> str:
        """Calls one member, or the Service."""
        endpoint = f"--endpoints={'https' if self.tls else 'http'}://{self.host(ordinal)}:2379"
        timeouts = [f"--{step}-timeout={REQUEST_SECONDS}s" for step in ("dial", "command")]
        return run("etcdctl", endpoint, *timeouts, *self.tls, *self.user, *arguments)

    def query(self, *arguments: str, ordinal: int | None = None) -> Any:
        """Repeats a call until it succeeds."""
        return json.loads(wait_for(arguments[0], lambda: self.etcdctl(*arguments, "-wjson", ordinal=ordinal)))

    def http(self, ordinal: int, path: str) -> str:
        """The body from a member's metrics port, and then "HTTP" with the status."""
        url = f"http://{self.host(ordinal)}:9090{path}"
        return wait_for(url, lambda: run("curl", "-sSm", str(REQUEST_SECONDS), "-w", "HTTP %{http_code}", url))

    def member_ids(self) -> dict[str, int]:
        return {member["name"]: member["ID"] for member in self.query("member", "list")["members"]}

    def leader(self) -> int:
        """The ordinal of the leader's pod."""
        leader = wait_for("a leader", lambda: self.query("endpoint", "status")[0]["Status"].get("leader"))
        return next(int(name.rpartition("-")[2]) for name, member in self.member_ids().items() if member == leader)

    def pods(self) -> list[Any]:
        return get("pods", "--selector=app.kubernetes.io/component=etcd")["items"]

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods()}

    def wait_until_ready(self, members: int = 3) -> None:
        """Waits until there are exactly so many pods, all ready and up to date."""

        def is_done() -> bool:
            wanted, pods = get(STATEFUL_SET), self.pods()
            is_observed = wanted["status"].get("observedGeneration") == wanted["metadata"]["generation"]
            revisions = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods]
            return (
                is_observed and revisions == [wanted["status"]["updateRevision"]] * members and all(map(is_ready, pods))
            )

        wait_for(f"{members} ready pods", is_done)

    def run_only(self, count: int) -> None:
        """Keeps the higher pods down, without any change to the membership."""
        run("kubectl", "scale", STATEFUL_SET, f"--replicas={count}")
        wait_for(f"{count} pods", lambda: len(self.pods()) == count)


def is_ready(pod: Any) -> bool:
    containers = pod["status"].get("containerStatuses", [])
    return "deletionTimestamp" not in pod["metadata"] and any(container["ready"] for container in containers)


def save_logs(namespace: str) -> None:
    commands = [["get", "pods,pvc,jobs", "--output=wide"], ["events"]]
    for pod in run("kubectl", "get", "pods", "--output=name").split():
        logs = ["logs", "--all-containers", "--prefix", "--ignore-errors", pod]
        commands += [[*logs, "--previous"], logs]
    with (RUN / f"{namespace}.log").open("w") as output:
        for command in commands:
            subprocess.run(["kubectl", *command], stdout=output, stderr=output, timeout=STEP_SECONDS, check=False)


@contextmanager
def in_namespace(prefix: str) -> Iterator[Release]:
    """Makes a new namespace the default one. It admits only pods that meet the `restricted` security standard."""
    metadata = {"generateName": f"{prefix}-", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
    manifest = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    namespace = run("kubectl", "create", "-f", "-", "--output=jsonpath={.metadata.name}", stdin=manifest)
    run("kubectl", "config", "set-context", "--current", f"--namespace={namespace}")
    try:
        yield Release(namespace)
    finally:
        save_logs(namespace)
        run("kubectl", "uncordon", NODE_NAME)
        run("kubectl", "delete", "namespace", namespace, "--wait=false")
        wait_for("the pods to end", lambda: not get("pods")["items"])
