"""The metrics of real processes: a real Prometheus raises the alerts, and failed logins are counted."""

import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.access.probes import RedisConnection, command, documents_of, status_of
from tests.monitoring.alert_rules import RULES
from tests.monitoring.clusters import parsed
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

WITHIN_S = 90.0


def get(port: int, path: str, **headers: str) -> str:
    connection = HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request("GET", path, headers=headers)
        return connection.getresponse().read().decode()
    finally:
        connection.close()


@contextmanager
def prometheus(cluster: Cluster, folder: Path) -> Iterator[int]:
    """Scrapes all gateways, with rules that wait 5 s in place of minutes. Yields its port."""
    (folder / "alerts.yml").write_text(re.sub(r"for: (30s|1m|5m)\n", "for: 5s\n", RULES))
    targets = [f"127.0.0.1:{gateway.http_port}" for gateway in cluster.gateways]
    settings = {
        "global": {"scrape_interval": "4s", "scrape_timeout": "4s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "zkv", "static_configs": [{"targets": targets}]}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(settings))
    with ClaimedPorts(1) as claimed, (folder / "log").open("w") as log:
        words = ["prometheus", f"--web.listen-address=127.0.0.1:{claimed.ports[0]}"]
        words += [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
        with subprocess.Popen(words, cwd=folder, stderr=log) as process:
            try:
                wait_until(lambda: "ready to receive" in (folder / "log").read_text(), "Prometheus", within_s=WITHIN_S)
                yield claimed.ports[0]
            finally:
                process.kill()


def await_alerts(port: int, what: str, *expected: str) -> None:
    """Wait until exactly these fire: the name of each, with its process."""
    began_s, seen = time.monotonic(), []

    def are_firing() -> bool:
        alerts = json.loads(get(port, "/api/v1/alerts"))["data"]["alerts"]
        labels = [alert["labels"] for alert in alerts if alert["state"] == "firing"]
        labels = [one for one in labels if one.get("kind") in (None, "few_copies")]  # a busy machine adds other kinds
        found = sorted(f"{one['alertname']} {one.get('process', '')}".strip() for one in labels)
        if found not in seen:
            seen.append(found)
            print(f"{what}, after {time.monotonic() - began_s:.0f} s: {found}")  # noqa: T201
        return found == sorted(expected)

    wait_until(are_firing, what, within_s=WITHIN_S)


def health(cluster: Cluster, *options: str) -> tuple[int, str]:
    words = [sys.executable, "-m", "zkv", "health", *options, "--address", ",".join(cluster.addresses())]
    ended = subprocess.run(words, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stdout


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus on PATH")
def test_prometheus_alerts_while_a_coordinator_a_node_and_a_gateway_are_dead(tmp_path: Path) -> None:
    with Cluster(coordinators=3, gateways=2) as cluster, prometheus(cluster, tmp_path) as port:

        def is_scraped() -> bool:
            query = "/api/v1/query?query=min(count_over_time(zkv_shards[1m]))"
            return any(int(one["value"][1]) >= 3 for one in json.loads(get(port, query))["data"]["result"])

        wait_until(is_scraped, "both gateways are scraped for longer than the rules wait", within_s=WITHIN_S)
        await_alerts(port, "healthy")
        for name in ("coordinator3", "node3", "gateway2"):
            cluster.kill(name)
        down = [f"ZkvProcessDown {name}" for name in ("coordinator3", "node3", "gateway/gateway2")]
        await_alerts(port, "three are killed", *down, "ZkvProblem", "ZkvScrapeFails", "ZkvTooFewCopies")
        code, lines = health(cluster)
        assert code == 1
        assert "coordinator coordinator3 is down" in lines
        assert "gateway gateway2 is down" in lines
        for name in ("coordinator2", "node2"):
            cluster.kill(name)
        down = [f"ZkvProcessDown {name}" for name in ("coordinator2", "coordinator3", "node2", "node3")]
        severe = ("ZkvShardsWithoutLeader", "ZkvNoLeadingCoordinator")
        await_alerts(port, "no majority", *down, *severe, "ZkvProblem", "ZkvScrapeFails", "ZkvTooFewCopies")
        found = parsed(get(cluster.gateway().http_port, "/metrics"))
        assert found["zkv_shards_without_leader"] == found["zkv_shards"] > 0
        cluster.start("coordinator2", "coordinator3", "node2", "node3", "gateway2")
        await_alerts(port, "all are back")
        assert cluster.terminate("gateway2") == 0
        assert health(cluster, "--wait", "60")[0] == 0
        assert not [name for name in parsed(get(cluster.gateway().http_port, "/metrics")) if "gateway2" in name]


def test_failed_logins_of_each_process_and_protocol_are_counted() -> None:
    with Cluster(nodes=1, secure=True) as cluster:
        command(cluster, "role", "grant", "watcher", "read", "*")
        command(cluster, "user", "add", "ann", "--role", "watcher", password="ann")
        gateway = cluster.gateway()

        def failed(process: str) -> float:
            found = parsed(get(gateway.http_port, "/metrics", Authorization="Basic YW5uOmFubg=="))
            return found[f'zkv_failed_logins_total{{process="{process}"}}']

        assert [failed(name) for name in ("gateway/gateway1", "coordinator", "node1")] == [0, 0, 0]
        assert status_of(gateway.http_port, "bob") == 401
        assert "the token is invalid" in get(gateway.http_port, "/v1/tables", Authorization="Bearer 00")
        with RedisConnection(gateway.redis_port) as redis:
            assert "WRONGPASS" in str(redis("AUTH", "ann", "wrong"))
        assert failed("gateway/gateway1") == 3
        assert documents_of(gateway.mongo_port, "bob") == 18
        assert failed("gateway/gateway1") >= 4
        for name in ("coordinator", "node1"):
            target = f"zkv://ann:wrong@{cluster.address_of(name)}"
            words = [
                sys.executable,
                "-m",
                "zkv",
                "get",
                "k",
                "--address",
                target,
                "--keys",
                str(cluster.data / "client.keys"),
            ]
            assert "password is wrong" in subprocess.run(words, capture_output=True, text=True, check=False).stderr
            wait_until(lambda name=name: failed(name) > 0, f"{name} has counted the login")
