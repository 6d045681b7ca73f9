"""Lints and renders the packed Helm chart. `make chart` runs this; `make kubelet` runs the chart on a node."""

import base64
import json
import subprocess
from pathlib import Path

import build
import chart
import pytest
import yaml

TLS = "auth.client.secureTransport=true,auth.peer.secureTransport=true"
CERT_MANAGER = f"{TLS},auth.certManager.issuerRef.name=clients,auth.certManager.peerIssuerRef.name=peers"
MONITORING = ",".join(f"metrics.{part}enabled=true" for part in ("", "podMonitor.", "prometheusRule.", "dashboard."))
SNAPSHOT = "startFromSnapshot.enabled=true,startFromSnapshot.existingClaim=old,startFromSnapshot.snapshotFilename=a.db"
EVERYTHING = f"{CERT_MANAGER},{MONITORING},{SNAPSHOT},history.enabled=true"
BUCKET = "history.enabled=true,history.s3Url=s3://bucket/a,history.extraEnvVarsSecret=aws"
ENCRYPTED = f"{BUCKET},history.recipients={{age1a,age1b}},history.identity.existingSecret=age"
FROM_HISTORY = f"{ENCRYPTED},startFromHistory.enabled=true,auth.rbac.existingSecret=root"
# Generating an RSA key takes seconds.
OWN_KEY = "auth.token.privateKey.existingSecret=key"
MEMBERS = "StatefulSet/store-etcd"
# A parent's definition wins. This one stands in for the lookup, which `helm template` does not have.
LOOKUP = """{{ define "rusd.live" -}}
{{ get (first .).Values.global.live (rest . | join "/") | default dict | toJson }}
{{- end }}"""


class HelmError(Exception):
    pass


def helm(*arguments):
    done = subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise HelmError(done.stdout + done.stderr)
    return done.stdout


def template(*arguments):
    objects = filter(None, yaml.safe_load_all(helm("template", "--namespace=shop", *arguments)))
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in objects}


@pytest.fixture(scope="module")
def packed(tmp_path_factory):
    path = tmp_path_factory.mktemp("chart") / "rusd.tgz"
    path.write_bytes(chart.archive(build.own_version(), 0))
    return path


@pytest.fixture
def render(packed):
    return lambda *settings, release="store": template(release, packed, *(f"--set={s}" for s in (OWN_KEY, *settings)))


@pytest.fixture
def render_file(packed, tmp_path):
    """Renders with a file of values, in which numbers are floats."""

    def render(values):
        (tmp_path / "given.yaml").write_text(json.dumps(values))
        return template("store", packed, f"--values={tmp_path}/given.yaml", f"--set={OWN_KEY}")

    return render


def write_chart(path, files, **fields):
    description = {"apiVersion": "v2", "name": path.name, "version": "1.0.0", **fields}
    for name, text in {"Chart.yaml": json.dumps(description), **files}.items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_text(text)


@pytest.fixture
def parent(packed, tmp_path):
    path = tmp_path / "parent"
    dependency = {"name": "rusd", "alias": "etcd", "version": build.own_version(), "condition": "etcd.enabled"}
    write_chart(path, {"templates/_lookup.tpl": LOOKUP}, dependencies=[dependency])
    (path / "charts").mkdir()
    (path / "charts/rusd.tgz").write_bytes(packed.read_bytes())
    return path


@pytest.fixture
def upgrade(parent):
    """Renders an upgrade of a parent chart, while the objects in `live` exist."""

    def render(live, *settings, **values):
        (parent / "values.yaml").write_text(json.dumps({"global": {"live": live}, "etcd": values}))
        return template("store", parent, "--is-upgrade", *(f"--set=etcd.{s}" for s in (OWN_KEY, *settings)))

    return render


def pod(item):
    return item["spec"].get("template", item)["spec"]


def containers(item):
    return pod(item).get("initContainers", []) + pod(item)["containers"]


def flags(item):
    return dict(flag[2:].split("=", 1) for flag in containers(item)[0]["args"] if flag.startswith("--"))


def credentials(item):
    """The Secret and key of each mounted file."""
    secrets = [source["secret"] for source in pod(item)["volumes"][0]["projected"]["sources"] or []]
    return {
        f"/etc/rusd/{file['path']}": (secret["name"], file["key"]) for secret in secrets for file in secret["items"]
    }


@pytest.mark.parametrize(
    "settings",
    [
        "replicaCount=1",
        EVERYTHING,
        f"{FROM_HISTORY},history.verify.enabled=true",
        "recovery.survivor=store-1,fullnameOverride=store",
    ],
)
def test_lint_passes(packed, settings):
    assert "0 chart(s) failed" in helm("lint", "--strict", packed, f"--set={OWN_KEY},{settings}")


def test_defaults_give_three_spread_members_with_authentication(packed):
    objects = template("store", packed)
    members = objects[MEMBERS]
    assert members["spec"]["replicas"] == 3
    [spread] = pod(members)["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert spread["podAffinityTerm"]["labelSelector"] == members["spec"]["selector"]
    assert objects["PodDisruptionBudget/store-etcd"]["spec"]["maxUnavailable"] == 1
    assert containers(members)[0]["readinessProbe"]["httpGet"]["path"] == "/readyz"
    assert containers(members)[0]["image"] in build.image_settings(build.own_version(), {})
    assert flags(members)["self-join-password-file"] in credentials(members)
    for secret, key in credentials(members).values():
        assert objects[f"Secret/{secret}"]["data"][key]


def test_every_pod_is_confined(render):
    workloads = [item for item in render(EVERYTHING).values() if "template" in item.get("spec", {})]
    assert len(workloads) == 4
    for item in workloads:
        assert pod(item)["automountServiceAccountToken"] is False
        labels = item["spec"]["template"]["metadata"]["labels"]
        assert (labels["app.kubernetes.io/component"] == "etcd") == (item["kind"] == "StatefulSet")
        for container in containers(item):
            assert container["command"] == ["rusd"]
            assert container["securityContext"]["runAsNonRoot"]
            assert container["securityContext"]["readOnlyRootFilesystem"]
            assert container["resources"]["limits"]["memory"]


def test_scaling_leaves_the_pod_template_alone(render):
    three, five = render(), render("replicaCount=5,selfJoin=join")
    assert three[MEMBERS]["spec"]["template"] == five[MEMBERS]["spec"]["template"]
    seeds = five["ConfigMap/store-etcd-seeds"]["data"]["SEEDS"].split(",")
    assert seeds[4:] == ["store-etcd-4=http://store-etcd-4.store-etcd-headless.shop.svc.cluster.local:2380"]


def test_hooks_check_before_they_shrink_and_can_be_skipped(render):
    def steps(objects):
        return {name: [c["args"][1] for c in containers(job)] for name, job in objects.items() if job["kind"] == "Job"}

    check, finish = "Job/store-etcd-check", "Job/store-etcd-finish"
    assert steps(render()) == {check: ["ready", "shrink"], finish: ["shrink", "enable-auth"]}
    assert steps(render("preUpgradeJob.enabled=false")) == {finish: ["enable-auth"]}
    assert "post-install" not in render()[finish]["metadata"]["annotations"]["helm.sh/hook"]
    assert "post-install" in render(SNAPSHOT)[finish]["metadata"]["annotations"]["helm.sh/hook"]


def test_recovery_runs_alone_and_unreachable(render):
    objects = render("recovery.survivor=store-etcd-1")
    assert objects[MEMBERS]["spec"] == render()[MEMBERS]["spec"] | {"replicas": 0}
    recovery = flags(objects["Pod/store-etcd-1-recovery"])
    assert "force-new-cluster" in recovery and "self-join" not in recovery
    assert "127.0.0.1" in recovery["listen-client-urls"] and "127.0.0.1" in recovery["listen-peer-urls"]


def test_cert_manager_issues_what_the_members_mount(render):
    objects = render(CERT_MANAGER)
    members = objects[MEMBERS]
    for flag, issuer in {"cert-file": "clients", "peer-cert-file": "peers"}.items():
        secret, key = credentials(members)[flags(members)[flag]]
        spec = objects[f"Certificate/{secret}"]["spec"]
        assert (spec["secretName"], key, spec["issuerRef"]["name"]) == (secret, "tls.crt", issuer)
        assert "*.store-etcd-headless.shop.svc.cluster.local" in spec["dnsNames"]
    # It would make client certificates mandatory.
    assert "trusted-ca-file" not in flags(members)


def test_existing_password_is_used_by_members_and_jobs(render):
    objects = render("auth.rbac.existingSecret=mine,auth.rbac.existingSecretPasswordKey=word")
    assert "Secret/store-etcd" not in objects
    assert credentials(objects[MEMBERS])["/etc/rusd/password"] == ("mine", "word")
    reference = {"secretKeyRef": {"name": "mine", "key": "word", "optional": False}}
    assert reference in [
        variable.get("valueFrom") for variable in containers(objects["Job/store-etcd-check"])[0]["env"]
    ]


def test_alerts_select_the_job_that_is_scraped(render):
    objects = render(MONITORING)
    job = objects["PodMonitor/store-etcd"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
    rules = objects["PrometheusRule/store-etcd"]["spec"]["groups"][0]["rules"]
    assert rules and all(f'job="{job}"' in rule["expr"] for rule in rules)
    assert json.loads(objects["ConfigMap/store-etcd-dashboard"]["data"]["rusd.json"])["uid"] == "rusd"


def test_closed_network_policy_admits_the_charts_own_clients(render):
    objects = render("networkPolicy.allowExternal=false,networkPolicy.allowExternalEgress=false,history.enabled=true")
    policy = objects["NetworkPolicy/store-etcd"]["spec"]
    peers, clients = policy["ingress"]
    assert peers["from"] == [{"podSelector": objects[MEMBERS]["spec"]["selector"]}]
    assert clients["ports"] == [{"port": 2379}] and {} not in policy["egress"]
    [source] = clients["from"]
    for name in ("Job/store-etcd-check", "Deployment/store-etcd-history"):
        labels = objects[name]["spec"]["template"]["metadata"]["labels"]
        assert source["podSelector"]["matchLabels"].items() <= labels.items()


def test_history_goes_to_a_kept_volume_or_a_bucket(render):
    claim, recorder = "PersistentVolumeClaim/store-etcd-history", "Deployment/store-etcd-history"
    assert render("history.enabled=true")[claim]["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}
    objects = render(BUCKET)
    assert claim not in objects
    assert flags(objects[recorder])["to"] == "s3://bucket/a"
    assert containers(objects[recorder])[0]["envFrom"] == [{"secretRef": {"name": "aws"}}]


def test_only_the_verification_gets_the_private_key(render):
    objects = render(ENCRYPTED, "history.verify.enabled=true")
    recorder, job = (
        objects["Deployment/store-etcd-history"],
        objects["CronJob/store-etcd-verify"]["spec"]["jobTemplate"],
    )
    assert {"--recipient=age1a", "--recipient=age1b"} <= set(containers(recorder)[0]["args"])
    assert flags(job) == {"from": "s3://bucket/a", "identity": "/etc/rusd-identity/identity.txt"}
    assert [name for name, item in objects.items() if '"secretName": "age"' in json.dumps(item)] == [
        "CronJob/store-etcd-verify"
    ]
    assert job["spec"]["template"]["metadata"]["labels"]["store-etcd-client"] == "true"

    objects = render("history.enabled=true,history.verify.enabled=true")
    job = objects["CronJob/store-etcd-verify"]["spec"]["jobTemplate"]
    [beside] = pod(job)["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert beside["labelSelector"] == objects["Deployment/store-etcd-history"]["spec"]["selector"]


def test_recorder_is_scraped_as_the_job_of_its_alerts(render):
    assert len(render(MONITORING)["PrometheusRule/store-etcd"]["spec"]["groups"]) == 1
    objects = render(MONITORING, BUCKET, "history.verify.enabled=true")
    monitor, recorder = objects["PodMonitor/store-etcd-history"]["spec"], objects["Deployment/store-etcd-history"]
    [endpoint], [port] = monitor["podMetricsEndpoints"], containers(recorder)[0]["ports"]
    assert monitor["selector"] == recorder["spec"]["selector"] and endpoint["port"] == port["name"]
    assert flags(recorder)["listen-metrics-urls"].endswith(f":{port['containerPort']}")
    _, metrics, pods = (group["rules"] for group in objects["PrometheusRule/store-etcd"]["spec"]["groups"])
    assert all(f'job="{endpoint["relabelings"][0]["replacement"]}"' in rule["expr"] for rule in [*metrics, pods[0]])
    assert 'cronjob="store-etcd-verify"' in pods[1]["expr"]


def test_history_founds_a_cluster_only_during_an_install(packed):
    settings = f"--set={OWN_KEY},{FROM_HISTORY},startFromHistory.at=1000000042,initContainers[0].name=own"
    items = list(filter(None, yaml.safe_load_all(helm("template", "store", packed, settings))))
    named = {item["metadata"]["name"]: item for item in items if item["kind"] in ("StatefulSet", "ConfigMap", "Job")}
    own, restore, member = containers(named["store-etcd"])
    assert own["name"] == "own" and "--at=1000000042" in restore["args"]
    assert f"--self-join-snapshot={restore['args'][-1]}" in member["args"]
    assert "aws" not in json.dumps(member) and "identity" not in json.dumps(member)
    seeds = named["store-etcd-seeds"]["data"]
    assert (seeds["SELF_JOIN"], seeds["FOUNDER"]) == ("join", "")
    for container in (restore, member):
        assert container["envFrom"][1] == {"configMapRef": {"name": "store-etcd-founding", "optional": True}}

    allows, forbids = sorted(
        (it for it in items if it["metadata"]["name"] == "store-etcd-founding"), key=len, reverse=True
    )
    assert allows["data"] == {"SELF_JOIN": "create", "FOUNDER": "store-etcd-0"} and "data" not in forbids
    first, wait, last = (item["metadata"]["annotations"] for item in (allows, named["store-etcd-founded"], forbids))
    assert first["helm.sh/hook"] == "pre-install" and wait["helm.sh/hook"] == last["helm.sh/hook"]
    assert int(wait["helm.sh/hook-weight"]) < int(last["helm.sh/hook-weight"])


def test_recovery_pod_never_reads_the_history(render):
    assert len(containers(render(FROM_HISTORY, "recovery.survivor=store-etcd-1")["Pod/store-etcd-1-recovery"])) == 1


def test_openshift_chooses_the_ids(packed):
    members = template("store", packed, f"--set={OWN_KEY}", "--api-versions=security.openshift.io/v1")[MEMBERS]
    assert "fsGroup" not in pod(members)["securityContext"]
    assert "runAsUser" not in containers(members)[0]["securityContext"]


@pytest.mark.parametrize(
    ("release", "setting", "name"),
    [("my-etcd", "nameOverride=", "my-etcd"), ("a", "nameOverride=kv", "a-kv"), ("a", "fullnameOverride=kv", "kv")],
)
def test_names_are_bitnamis(render, release, setting, name):
    assert {f"StatefulSet/{name}", f"Service/{name}", f"Service/{name}-headless"} < set(
        render(setting, release=release)
    )


def test_parent_chart_keeps_its_values(parent):
    (parent / "templates/_lookup.tpl").unlink()
    objects = template("store", parent, "--values", Path(__file__).with_name("parent-values.yaml"))
    members = objects[MEMBERS]
    assert flags(members)["auto-compaction-retention"] == "1000000"
    assert not credentials(members)
    assert containers(members)[0]["image"].startswith("mirror.example/rusd:")
    assert {"name": "OWNER", "value": "store"} in containers(members)[0]["env"]
    assert pod(members)["imagePullSecrets"] == [{"name": "mirror"}]
    assert pod(members)["terminationGracePeriodSeconds"] == 60
    assert set(pod(members)["affinity"]) == {"podAntiAffinity", "nodeAffinity"}
    assert members["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "fast"
    assert objects["Service/store-etcd"]["spec"]["ports"][0]["port"] == 12379
    assert objects["Service/store-etcd"]["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24"]
    assert objects["PodDisruptionBudget/store-etcd"]["spec"]["minAvailable"] == "51%"


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("replicaCount=0", "replicaCount"),
        ("replicaCount=2", "cannot be 2"),
        ("etcdVersion=3.4", "etcdVersion"),
        ("auth.client.secureTransprot=true", "secureTransprot"),
        ("auth.client.secureTransport=true", "needs auth.client.existingSecret"),
        ("auth.client.secureTransport=true,auth.client.useAutoTLS=true", "useAutoTLS is not supported"),
        ("auth.peer.enableAuthentication=true", "needs secureTransport"),
        ("auth.rbac.create=false,auth.rbac.allowNoneAuthentication=false", "needs auth.rbac.create"),
        ("auth.token.privateKey.existingSecret=,auth.token.signMethod=ES256", "generated key is RSA"),
        ("configuration=name: a", "configuration is not supported"),
        ("disasterRecovery.enabled=true", "use history.enabled"),
        ("persistence.existingClaim=a", "existingClaim"),
        (
            "persistentVolumeClaimRetentionPolicy.enabled=true,persistentVolumeClaimRetentionPolicy.whenScaled=Delete",
            "never deletes",
        ),
        ("podManagementPolicy=OrderedReady", "podManagementPolicy"),
        ("updateStrategy.rollingUpdate.maxUnavailable=2", "maxUnavailable"),
        ("readinessProbe.enabled=false", "all at once"),
        ("image.repository=bitnamilegacy/etcd", "rusd's image"),
        ("image.tag=3.5.18-r1", "rusd's image"),
        ("startFromSnapshot.enabled=true", "needs existingClaim"),
        ("startFromHistory.enabled=true", "needs a bucket"),
        (f"{BUCKET},startFromHistory.enabled=true", "root password"),
        (f"{FROM_HISTORY},{SNAPSHOT}", "exclude each other"),
        (f"{FROM_HISTORY},history.identity.existingSecret=", "needs history.identity"),
        (f"{FROM_HISTORY},networkPolicy.allowExternalEgress=false", "a way to the bucket"),
        ("history.enabled=true,history.recipients={age1a},history.verify.enabled=true", "needs history.identity"),
        ("history.recipients={AGE-SECRET-KEY-1A}", "recipients"),
        ("recovery.survivor=store-etcd-3", "must be one of"),
        ("extraArgs={--force-new-cluster}", "use recovery.survivor"),
        ("extraArgs={--data-dir=/tmp}", "the chart sets it"),
        ("extraEnvVars[0].name=ETCD_ROOT_PASSWORD", "use auth.rbac"),
        ("extraEnvVars[0].name=ETCD_WAL_DIR,extraEnvVars[0].value=/bitnami/etcd/wal", "path of Bitnami's"),
        ("extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/etc/rusd/", "mounts a volume there"),
        ("extraVolumes[0].name=data,persistence.enabled=false", "member's own volume"),
        (f"fullnameOverride={'a' * 53}", "more than 52"),
    ],
)
def test_unsupported_value_is_an_error(render, setting, message):
    with pytest.raises(HelmError, match=message):
        render(setting)


def test_null_sections_get_their_defaults(render_file):
    defaults = yaml.safe_load((chart.SOURCE / "values.yaml").read_text())
    sections = {name for name, value in defaults.items() if isinstance(value, dict)} - {"auth", "updateStrategy"}
    auth = {"rbac": {"rootPassword": "a"}}
    nulls = dict.fromkeys(sections) | {"auth": auth | {"client": None}, "clusterDomain": None}
    assert render_file(nulls) == render_file({"auth": auth})


@pytest.mark.parametrize("settings", [["image=null"], ["image.repository=null", "image.tag=null"]])
def test_null_takes_back_a_parents_image(upgrade, settings):
    members = upgrade({}, *settings, image={"repository": "example/etcd", "tag": "latest"})[MEMBERS]
    assert containers(members)[0]["image"] == f"rusd:{build.own_version()}"


def test_null_removes_what_is_optional(render):
    objects = render("pdb.create=null,podSecurityContext.fsGroup=null,preUpgradeJob.resources.limits=null")
    assert "PodDisruptionBudget/store-etcd" not in objects
    assert "fsGroup" not in pod(objects[MEMBERS])["securityContext"]
    assert "limits" not in containers(objects["Job/store-etcd-check"])[0]["resources"]


@pytest.mark.parametrize("number", [246813, 1234567890])
def test_numbers_are_read_as_text(render_file, number):
    values = {"auth": {"rbac": {"rootPassword": number}}, "image": {"tag": number}, "initialClusterToken": number}
    objects = render_file(values | {"etcdVersion": 3.6})
    assert base64.b64decode(objects["Secret/store-etcd"]["data"]["etcd-root-password"]).decode() == str(number)
    assert containers(objects[MEMBERS])[0]["image"] == f"rusd:{number}"
    assert flags(objects[MEMBERS]).items() >= {"initial-cluster-token": str(number), "etcd-version": "3.6"}.items()


def test_quoted_numbers_are_read_as_numbers(render_file):
    objects = render_file({"replicaCount": "5", "service": {"ports": {"client": "12379"}}})
    assert objects[MEMBERS]["spec"]["replicas"] == 5
    assert objects["Service/store-etcd"]["spec"]["ports"][0]["port"] == 12379


def test_numeric_password_is_never_changed(upgrade):
    data = {"etcd-root-password": base64.b64encode(b"1.2345678e+07").decode()}
    objects = upgrade({"Secret/store-etcd": {"data": data}}, auth={"rbac": {"rootPassword": 12345678}})
    assert objects["Secret/store-etcd"]["data"] == data
    with pytest.raises(HelmError, match="in quotes"):
        upgrade({}, auth={"rbac": {"rootPassword": 12345678901234567}})


@pytest.mark.parametrize(
    ("service", "ports"),
    [
        ({"port": 2379}, [2379]),
        ({"ports": {"client": 12379}}, [12379]),
        ({"port": 2379, "ports": {"client": 12379}}, [12379, 2379]),
        ({"port": 12379}, [12379, 2379]),
        ({"port": 12379, "extraPorts": [{"name": "own", "port": 2379}]}, [12379, 2379]),
    ],
)
def test_service_has_every_port_that_clients_may_use(render_file, service, ports):
    assert [port["port"] for port in render_file({"service": service})["Service/store-etcd"]["spec"]["ports"]] == ports


def jobs_at(event, objects):
    jobs = [item["metadata"] for item in objects.values() if item["kind"] == "Job"]
    return [job["name"].rpartition("-")[2] for job in jobs if event in job["annotations"]["helm.sh/hook"]]


def as_etcd(members, image):
    containers(members)[0].update(image=image, command=["etcd"])
    return members


def test_upgrade_without_members_waits_for_none(render, upgrade):
    added = upgrade({})
    assert jobs_at("upgrade", added) == []
    assert jobs_at("rollback", added) == ["check", "finish"]
    members = added[MEMBERS]
    for objects in (render(), upgrade({MEMBERS: members}), upgrade({"Pod/store-etcd-1": members["spec"]["template"]})):
        assert jobs_at("upgrade", objects) == ["check", "finish"]


def test_broken_install_is_repaired_once_its_stateful_set_is_deleted(render, upgrade):
    live = render("image.tag=wrong")
    del live[MEMBERS]
    claims = {f"PersistentVolumeClaim/data-store-etcd-{ordinal}": {"spec": {}} for ordinal in range(3)}
    repaired = upgrade(live | claims)
    assert jobs_at("upgrade", repaired) == ["finish"]
    assert repaired["ConfigMap/store-etcd-seeds"]["data"]["SELF_JOIN"] == "create"
    with pytest.raises(HelmError, match="keep replicaCount"):
        upgrade(live | claims, replicaCount=1)
    assert upgrade(live, replicaCount=1)[MEMBERS]["spec"]["replicas"] == 1


@pytest.mark.parametrize(
    ("image", "version", "message"),
    [
        ("etcd:latest", "", "names no exact release"),
        (f"etcd@sha256:{'3' * 64}", "", "names no exact release"),
        ("etcd:3.6", "3.6", "names no exact release"),
        ("etcd:3.6-debian-12", "3.5.21", "names no exact release"),
        ("etcd:v3.5.2", "3.5.21", "etcdVersion=3.5.2"),
        ("etcd:3.4.30", "3.5.0", "cannot emulate"),
    ],
)
def test_takeover_needs_the_exact_release(render, upgrade, image, version, message):
    with pytest.raises(HelmError, match=message):
        upgrade({MEMBERS: as_etcd(render()[MEMBERS], image)}, etcdVersion=version)


def test_job_checks_the_release_while_a_member_may_be_etcd(render, upgrade):
    def release(objects):
        arguments = containers(objects["Job/store-etcd-check"])[0]["args"]
        return dict(zip(arguments[::2], arguments[1::2])).get("--etcd-release")

    rusd, etcd = render()[MEMBERS], as_etcd(render()[MEMBERS], "etcd:latest")
    assert release(upgrade({MEMBERS: etcd}, etcdVersion="3.6.4")) == "3.6.4"
    assert release(upgrade({MEMBERS: rusd, "Pod/store-etcd-0": etcd["spec"]["template"]})) == "none"
    assert release(render()) == "none"
    assert release(upgrade({MEMBERS: rusd})) is None


def user(item):
    return (pod(item)["securityContext"] | containers(item)[0]["securityContext"]).get("runAsUser")


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("podSecurityContext.enabled=true", 1001),
        ("podSecurityContext.enabled=false", 1001),
        ("containerSecurityContext.enabled=true,containerSecurityContext.runAsUser=null", 1001),
        ("podSecurityContext.runAsUser=0", 0),
        ("global.compatibility.openshift.adaptSecurityContext=force", None),
    ],
)
def test_pods_are_root_only_on_request(render, setting, expected):
    objects = render("containerSecurityContext.enabled=false,history.enabled=true", setting)
    assert [user(item) for item in objects.values() if "template" in item.get("spec", {})] == [expected] * 4


def test_members_that_ran_as_root_can_still_read_their_files(render, upgrade):
    live = {MEMBERS: render()[MEMBERS]}
    containers(live[MEMBERS])[0]["securityContext"] = {}
    assert user(upgrade(live, "containerSecurityContext.enabled=false")[MEMBERS]) is None
    for objects in (upgrade(live), render("containerSecurityContext.enabled=false")):
        assert pod(objects[MEMBERS])["securityContext"] == {"fsGroup": 1001, "fsGroupChangePolicy": "Always"}
    assert pod(upgrade(render())[MEMBERS])["securityContext"]["fsGroupChangePolicy"] == "OnRootMismatch"
    as_etcd(live[MEMBERS], "etcd:3.6.4")
    assert user(upgrade(live, "containerSecurityContext.enabled=false", etcdVersion="3.6.4")[MEMBERS]) == 1001


@pytest.mark.parametrize("section", ["", "preUpgradeJob."])
def test_every_pod_can_read_its_credentials(render, section):
    for item in render(EVERYTHING, f"{section}podSecurityContext.enabled=false").values():
        if "template" in item.get("spec", {}):
            mode = 0o440 if "fsGroup" in pod(item)["securityContext"] else 0o444
            assert pod(item)["volumes"][0]["projected"]["defaultMode"] == mode


@pytest.mark.parametrize(
    ("name", "path"), [("tmp", "/a"), ("credentials", "/a"), ("snapshot", "/a"), ("a", "/var/tmp")]
)
def test_extra_volume_collides_with_none_of_the_charts(render, name, path):
    mount = f"extraVolumeMounts[0].name={name},extraVolumeMounts[0].mountPath={path}"
    objects = render(EVERYTHING, f"extraVolumes[0].name={name},extraVolumes[0].emptyDir.medium=Memory", mount)
    assert {"name": name, "mountPath": path} in containers(objects[MEMBERS])[0]["volumeMounts"]
    for item in objects.values():
        if "template" in item.get("spec", {}):
            volumes = ["data", *(volume["name"] for volume in pod(item)["volumes"])]
            mounts = containers(item)[0]["volumeMounts"]
            assert all(volumes.count(mount["name"]) == 1 for mount in mounts)
            assert all(len({mount[field] for mount in mounts}) == len(mounts) for field in ("name", "mountPath"))


@pytest.mark.parametrize(
    "values",
    [
        {"extraEnvVars": [{"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "new"}]},
        {"extraArgs": ["--initial-cluster-state=new", "--max-txn-ops=9"]},
        {"extraArgs": ["--initial-cluster-state", "new", "--max-txn-ops=9"]},
        {"extraVolumes": [{"name": "data", "emptyDir": {}}]},
    ],
)
def test_recovery_works_with_the_values_of_the_install(render_file, values):
    name = "Pod/store-etcd-0-recovery"
    recovery = {"recovery": {"survivor": "store-etcd-0"}, "extraArgs": ["--max-txn-ops=9"]}
    expected = render_file(recovery)[name]
    assert render_file(recovery | values)[name] == expected
    assert {"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "existing"} in containers(expected)[0]["env"]


def test_parent_gets_names_from_common_unless_it_has_the_library(parent, upgrade):
    calls = (f'{{{{ include "common.names.{name}" .Subcharts.etcd }}}}' for name in ("fullname", "name", "namespace"))
    (parent / "templates/names.yaml").write_text(f"apiVersion: v1\nkind: Secret\nmetadata:\n  name: {'.'.join(calls)}")
    assert "Secret/store-etcd.etcd.shop" in upgrade({})
    library = {"templates/_names.tpl": '{{ define "common.names.fullname" }}real{{ end }}'}
    write_chart(parent / "charts/queue", {})
    write_chart(parent / "charts/queue/charts/keeper", {})
    write_chart(parent / "charts/queue/charts/keeper/charts/common", library, type="library")
    assert "Secret/real.etcd.shop" in upgrade({})


def test_prefix_quota_rules_change_without_a_restart(render_file):
    def render(*rules):
        return render_file({"prefixQuota": {"auto": True, "rules": rules}})

    rules = [{"prefix": "/t/", "each-child": True, "bytes": "1Gi", "keys": 20000000}, {"prefix": "/ci/", "keys": 0}]
    objects = render(*rules)
    assert json.loads(objects["ConfigMap/store-etcd-prefix-quotas"]["data"]["rules.yaml"]) == {"rules": rules}
    arguments = containers(objects[MEMBERS])[0]["args"]
    assert {"--prefix-quota-auto=true", "--prefix-quota-file=/etc/rusd-prefix-quotas/rules.yaml"} <= set(arguments)
    assert pod(render(rules[1])[MEMBERS]) == pod(objects[MEMBERS])
    assert "prefix-quota" not in json.dumps(render_file({})[MEMBERS])
    for bad in ({"prefix": "/t/a/", "keys": 1}, {"prefix": "/a/"}, {"prefix": "/a", "each-child": True, "keys": 1}):
        with pytest.raises(HelmError, match="prefixQuota"):
            render(rules[0], bad)
