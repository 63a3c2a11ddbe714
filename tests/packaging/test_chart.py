"""The Helm chart: its files are valid, and its pods serve without a refusal through a rolling update."""

import base64
import json
import secrets
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import pymongo
import pytest
import redis
import yaml
from redis.backoff import NoBackoff
from redis.retry import Retry

import zkv
from tests.cluster.waits import wait_until
from tests.packaging.containers import Machine, run_isolated
from tests.packaging.kubernetes import CHART, DNS_TTL_S, RELEASE, WITHIN_S, Kubernetes, Pod, helm, render
from zkv.net.keys import make_key_files

pytestmark = [pytest.mark.release, pytest.mark.skipif(shutil.which("helm") is None, reason="there is no helm")]

PASSWORD = "a-long-password"
ROLES = ("coordinator", "node", "gateway")
BACKUP = "--set=backup.target=/backups/,backup.claim=backups,backup.secret=zkv-backup"
CONTINUOUS = f"{BACKUP},backup.continuous=true"
STANDBY = f"{CONTINUOUS},backup.standby=true,backup.standbyArgs={{--replace}}"
EVERYTHING = (
    BACKUP,
    "--set=secrets.tls=tls,separateZones=true,node.storage.className=ssd,image.pullSecrets={registry}",
    "--set=node.extraArgs={--no-lease-reads},node.nodeSelector.disk=ssd,node.tolerations[0].operator=Exists",
    "--set=coordinator.replicas=5,gateway.ports.mongo=0,gateway.serviceType=LoadBalancer",
    "--set=gateway.ports.sentinel=26379,gateway.serviceAnnotations.internal=yes,gateway.temporaryGiB=4",
    "--set=gateway.pipelinesByShard=true",
    "--set=networkPolicy.enabled=true,networkPolicy.monitoring[0].namespaceSelector.matchLabels.team=metrics",
    *[
        f"--set={role}.serviceAccountName={role},{role}.priorityClassName={role},{role}.podAnnotations.of={role},"
        f"{role}.extraEnv[0].name=OF,{role}.extraEnv[0].value={role}"
        for role in (*ROLES, "backup")
    ],
)


@pytest.mark.parametrize("options", [(), EVERYTHING, (CONTINUOUS,), (f"{BACKUP},backup.paused=true",), (STANDBY,)])
@pytest.mark.parametrize("version", ["1.27", "1.35"])
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_chart_passes_helm_and_the_schemas_of_kubernetes(options: tuple[str, ...], version: str) -> None:
    import kubernetes_validate

    lint = helm("lint", "--strict", f"--kube-version={version}.0", *options)
    assert lint.returncode == 0, lint.stdout
    manifests = render(f"--kube-version={version}.0", *options)
    assert len(manifests) == 10 + bool(options) + (options == EVERYTHING)
    for manifest in manifests.values():
        kubernetes_validate.validate(manifest, version, strict=True)
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == zkv.__version__


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("coordinator.extraArgs={--new-cluster}", "second cluster"),
        ("coordinator.replicas=2", "replicas"),
        ("node.replcas=5", "replcas"),
        ("backup.target=/backups/", "backup.claim"),
        ("backup.target=/backups/missing/,backup.claim=backups", "be /backups/"),
        ("image.repository=", "Containerfile"),
        ("gateway.ports.sentinel=26379,gateway.ports.redis=0", "needs gateway.ports.redis"),
        ("gateway.pipelinesByShard=true,gateway.ports.redis=0", "needs gateway.ports.redis"),
        ("networkPolicy.enabled=true,monitoring.podMonitor=true", "networkPolicy.monitoring"),
        ("monitoring.rules=none", "zkv alerts"),
    ],
)
def test_wrong_values_are_refused(value: str, message: str) -> None:
    process = helm("template", f"--set={value}")
    assert (process.returncode, message in process.stderr) == (1, True)


def test_each_role_gets_its_own_settings() -> None:
    manifests = render(*EVERYTHING)
    pods = {role: manifests["StatefulSet", f"{RELEASE}-{role}"]["spec"]["template"] for role in ROLES}
    pods["backup"] = manifests["CronJob", f"{RELEASE}-backup"]["spec"]["jobTemplate"]["spec"]["template"]
    for role, pod in pods.items():
        assert pod["metadata"]["annotations"] == {"of": role}
        assert pod["spec"]["serviceAccountName"] == pod["spec"]["priorityClassName"] == role
        assert {"name": "OF", "value": role} in pod["spec"]["containers"][0]["env"]
    assert manifests["Service", RELEASE]["metadata"]["annotations"] == {"internal": "yes"}
    assert {"name": "scratch", "emptyDir": {"sizeLimit": "5Gi"}} in pods["gateway"]["spec"]["volumes"]
    assert {"--temporary-space=4GiB", "--pipelines-by-shard"} < {*pods["gateway"]["spec"]["containers"][0]["args"]}


def test_the_pod_of_a_standby_passes_its_arguments_and_ends_after_an_error(tmp_path: Path) -> None:
    (container,) = render(STANDBY)["Deployment", f"{RELEASE}-backup"]["spec"]["template"]["spec"]["containers"]
    (tmp_path / "zkv").write_text('#!/bin/sh\necho "$@"; exit 3')
    (tmp_path / "zkv").chmod(0o755)
    command, path = container["command"] + container["args"], {"PATH": f"{tmp_path}:/bin"}
    ended = subprocess.run(command, env=path, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (3, "standby follow /backups/ --replace\n")


def test_network_policy_opens_the_metrics_only_to_the_monitoring() -> None:
    def opened(*options: str) -> list[tuple[object, list[int]]]:
        policy = render(*EVERYTHING, *options)["NetworkPolicy", f"{RELEASE}-network"]["spec"]
        own, *others = policy["ingress"]
        assert own == {"from": [{"podSelector": policy["podSelector"]}]}
        return [(rule["from"], sorted(port["port"] for port in rule["ports"])) for rule in others]

    monitoring = ([{"namespaceSelector": {"matchLabels": {"team": "metrics"}}}], [7490])
    assert opened() == [([{"podSelector": {}}], [6379, 7400, 7401, 7410, 7480, 26379]), monitoring]
    assert opened("--set-json=networkPolicy.clients=[]") == [monitoring]


def test_no_pod_is_ready_while_caches_can_have_its_old_address() -> None:
    sets = [one["spec"] for (kind, _), one in render().items() if kind == "StatefulSet"]
    probes = [one["template"]["spec"]["containers"][0]["readinessProbe"] for one in sets]
    assert [probe.get("initialDelaySeconds", 0) > 30 for probe in probes] == [True] * 3  # the TTL of CoreDNS


def test_alert_rules_become_a_prometheus_rule() -> None:
    rules = Path(zkv.__file__).parent / "monitoring/alerts.yml"
    manifests = render(f"--set-file=monitoring.rules={rules}", "--set=monitoring.podMonitor=true,monitoring.labels.a=b")
    assert manifests["PrometheusRule", f"{RELEASE}-alerts"]["spec"] == yaml.safe_load(rules.read_text())
    assert manifests["PodMonitor", f"{RELEASE}-gateway"]["metadata"]["labels"]["a"] == "b"


class Load(threading.Thread):
    """Calls `add` for one counter, which returns its new value. A lost or repeated write shows as a wrong value."""

    def __init__(self, name: str, add: Callable[[], int]) -> None:
        super().__init__(name=name, daemon=True)
        self.add, self.count, self.longest_s = add, 0, 0.0
        self.errors: list[str] = []
        self.stopping = threading.Event()

    def run(self) -> None:
        while not self.stopping.wait(0.02):
            self.step()

    def step(self) -> None:
        began_s = time.monotonic()
        try:
            value = self.add()
        except Exception as error:
            self.errors.append(f"{time.strftime('%T')} {self.name}: {error!r}")
            return
        self.longest_s = max(self.longest_s, time.monotonic() - began_s)
        if value != self.count + 1:
            self.errors.append(f"{time.strftime('%T')} {self.name}: {value} follows {self.count}")
        self.count = value


def loads(client: zkv.Client, service: str) -> list[Load]:
    """The HTTP client repeats nothing. The Redis client connects again once, and MongoDB's has its defaults."""
    http = HTTPConnection(service, 7480, timeout=30)
    login = {"Authorization": "Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()).decode()}
    again = {"retry": Retry(NoBackoff(), 1), "retry_on_error": [redis.ConnectionError]}
    cache = redis.Redis(service, username="admin", password=PASSWORD, **again)
    counters = pymongo.MongoClient(f"mongodb://admin:{PASSWORD}@{service}/?replicaSet=rs0").shop.counters

    def by_http() -> int:
        http.request("POST", "/v1/tables/default/keys/http/increment", headers=login)
        response = http.getresponse()
        body = response.read()
        assert response.status == 200, body
        return json.loads(body)["value"]

    def by_mongo() -> int:
        return counters.find_one_and_update({"_id": 1}, {"$inc": {"n": 1}}, upsert=True, return_document=True)["n"]

    native = [Load(f"native{number}", lambda key=f"n{number}": client.increment(key)) for number in range(4)]
    return [*native, Load("http", by_http), Load("redis", lambda: cache.incr("n")), Load("mongo", by_mongo)]


def update_under_load(cluster: Kubernetes, clients: list[Load]) -> None:
    """As `helm upgrade`, which updates all StatefulSets at the same time."""
    addresses = {pod.sandbox.address for pod in cluster.pods.values()}
    for load in clients:
        load.start()
    wait_until(lambda: all(load.count > 10 or load.errors for load in clients), "all clients write", within_s=WITHIN_S)
    began_s = time.monotonic()
    with ThreadPoolExecutor() as pool:
        list(pool.map(cluster.roll, ROLES))
    for load in clients:
        load.stopping.set()
        load.join()
        sys.stdout.write(
            f"{load.name}: {load.count} writes, {len(load.errors)} errors, at most {load.longest_s:.2f} s\n"
        )
    sys.stdout.write(f"{len(addresses)} pods were replaced in {time.monotonic() - began_s:.0f} s\n")
    errors = [error for load in clients for error in load.errors[:5]]
    assert not errors, errors
    assert addresses.isdisjoint(pod.sandbox.address for pod in cluster.pods.values())


def follow_until_first_point(cluster: Kubernetes) -> None:
    name = f"{RELEASE}-backup"
    pod = Pod(cluster, name, render(CONTINUOUS)["Deployment", name]["spec"]["template"])
    pod.process = pod.start(pod.container)
    backups = cluster.machine.volume("backups")
    wait_until(lambda: any(backups.glob("*.log/*.point")), "the continuous backup has a point", within_s=WITHIN_S)
    pod.delete()


def lose_volumes(cluster: Kubernetes) -> None:
    """All coordinators and one node return with empty volumes, long before the nodes that have the data."""
    coordinators, (empty, *others) = cluster.names("coordinator"), cluster.names("node")
    for name in cluster.names("coordinator", "node"):
        cluster.pods[name].delete(kills=True)
    for name in (*coordinators, empty):
        cluster.lose_volume(name)
    cluster.create(*coordinators, empty)
    logs = [cluster.pods[name].sandbox.log for name in coordinators]
    sizes = {log: len(log.read_text()) for log in logs}

    def is_logged(text: str) -> bool:
        return any(text in log.read_text()[size:] for log, size in sizes.items())

    wait_until(lambda: is_logged("1 of 3 nodes have registered"), "the coordinators wait", within_s=WITHIN_S)
    for name in (*coordinators, empty):
        assert (cluster.pods[name].get("/healthz")[0], cluster.pods[name].get("/readyz")[0]) == (200, 503)
    cluster.create(*others)
    wait_until(lambda: is_logged("not recovered yet"), "the coordinators find the old cluster", within_s=WITHIN_S)
    wait_until(
        lambda: cluster.execute(empty, "zkv", "recover", "map", "--yes") == 0, "it is recovered", within_s=WITHIN_S
    )
    cluster.wait_until_available(*cluster.names(*ROLES))


def life_of_a_release(directory: Path) -> None:
    make_key_files(directory / "keys")
    content = {
        "zkv-keys": {path.name: path.read_text() for path in (directory / "keys").iterdir()},
        "zkv-admin": {"password": PASSWORD},
        "zkv-backup": {"ZKV_BACKUP_KEY": secrets.token_hex(32)},
    }
    manifests = render(BACKUP, f"--set=dnsSeconds={DNS_TTL_S + 5},gateway.drainSeconds=3")
    cluster = Kubernetes(Machine(directory), manifests, content)
    cluster.create(*cluster.names(*ROLES))
    cluster.wait_until_available(*cluster.names(*ROLES))
    assert cluster.pods[f"{RELEASE}-gateway-0"].get("/v1/tables", "http")[0] == 401
    address = cluster.pods[f"{RELEASE}-node-0"].container["env"][1]["value"]
    with zkv.connect(f"zkv://admin:{PASSWORD}@{address}", keys=directory / "keys/client.keys") as client:
        assert {node.zone for node in client.shard_map().nodes} == {"zone-0", "zone-1", "zone-2"}
        service = cluster.serve(RELEASE)
        clients = loads(client, service)
        update_under_load(cluster, clients)
        assert cluster.run_job(f"{RELEASE}-backup") == 0
        assert cluster.execute(f"{RELEASE}-backup", "zkv", "backups", "verify", "/backups/") == 0
        follow_until_first_point(cluster)
        lose_volumes(cluster)
        for load, reconnected in zip(clients, loads(client, service), strict=True):  # gateways close idle connections
            reconnected.count = load.count
            reconnected.step()
            assert not reconnected.errors, reconnected.errors
    assert cluster.problems == []
    assert [log.name for log in directory.glob("*.log") if "other users can read" in log.read_text()] == []


@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_release_starts_is_updated_under_load_and_survives_lost_volumes(tmp_path: Path) -> None:
    run_isolated(life_of_a_release, tmp_path)


@pytest.mark.parametrize(
    ("value", "limit"), [("requests.cpu=2", "4Gi"), ("requests.memory=7.5Gi", "15Gi"), ("limits.memory=3Gi", "3Gi")]
)
def test_memory_limit_is_twice_the_request_unless_it_is_given(value: str, limit: str) -> None:
    manifests = render(f"--set=node.resources.{value}").values()
    (nodes,) = [one for one in manifests if one["kind"] == "StatefulSet" and one["metadata"]["name"].endswith("node")]
    assert nodes["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] == {"memory": limit}
