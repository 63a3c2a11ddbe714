"""`zkv top` and rate limits on real processes, for a client of each protocol."""

import json
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

import pymongo
import pytest
import redis

import zkv
from tests.cluster.users import command, target
from tests.cluster.waits import wait_until
from tests.gateway.gateways import running_gateway
from zkv.client.runners import run
from zkv.core.access.rules import Rate, Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.monitoring.load import read_load
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

TABLES = {"zkv": "default", "redis": "redis-0", "http": "default", "mongo": "documents.shop.orders"}
RATES = {"counted": Rate(100), "weighed": Rate(0, 500_000), "free": Rate()}
PROGRAM = '<b>"job"</b>'
VALUE = bytes(50_000)


class Site(NamedTuple):
    cluster: Cluster
    ports: dict[str, int]
    log: list[str]

    def http(self, user: str, path: str, body: bytes | None = None) -> bytes:
        headers = {"Authorization": "Basic " + b64encode(f"{user}:secret".encode()).decode(), "User-Agent": PROGRAM}
        with closing(HTTPConnection("127.0.0.1", self.ports["http"], timeout=60)) as connection:
            connection.request("GET" if body is None else "PUT", path, body, headers)
            return connection.getresponse().read()

    def redis(self, user: str) -> redis.Redis:
        login = {"username": user, "password": "secret", "client_name": PROGRAM}
        return redis.Redis("127.0.0.1", self.ports["redis"], socket_timeout=60, **login)

    @contextmanager
    def reader(self, protocol: str, user: str) -> Iterator[Callable[[], object]]:
        """Store VALUE, and yield a function that reads it."""
        if protocol == "zkv":
            with zkv.connect(target(self.cluster, user, "secret"), timeout_s=60) as client:
                client.put("key", VALUE)
                yield lambda: client.get("key")
        elif protocol == "redis":
            with self.redis(user) as keys:
                keys.set("key", VALUE)
                yield lambda: keys.get("key")
        elif protocol == "http":
            self.http(user, "/v1/tables/default/keys/key", VALUE)
            yield lambda: self.http(user, "/v1/tables/default/keys/key")
        else:
            login = {"username": user, "password": "secret", "appname": PROGRAM}
            with pymongo.MongoClient("127.0.0.1", self.ports["mongo"], **login) as driver:
                driver.shop.orders.replace_one({"_id": 1}, {"value": VALUE}, upsert=True)
                yield lambda: driver.shop.orders.find_one(1)["value"]


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    slow = ["--slow-request-ms", "50"]
    with (
        Cluster(nodes=1, secure=True, options={"node1": slow}) as cluster,
        cluster.client() as admin,
        ClaimedPorts(3) as claimed,
    ):
        verifier = make_verifier("secret", b"salt" * 4, ITERATIONS_MIN)
        admin.ask(requests.grant("all", Right.WRITE, "*")).result()
        admin.ask(requests.add_user("guest", verifier)).result()
        for user, rate in RATES.items():
            admin.ask(requests.add_user(user, verifier, ["all"])).result()
            admin.ask(requests.limit_user(user, rate.requests_per_s, rate.bytes_per_s)).result()
        ports = dict(zip(("redis", "http", "mongo"), claimed.ports, strict=True))
        options = [f"--{name}=127.0.0.1:{port}" for name, port in ports.items()]
        with running_gateway(cluster, "--keys", str(cluster.keys), *slow, *options) as log:
            yield Site(cluster, ports, log)


def test_each_load_shows_once_under_its_user(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_PROGRAM", PROGRAM)
    wanted = {("free", "127.0.0.1", PROGRAM, table, protocol) for protocol, table in TABLES.items()}

    def is_shown(rows: list[dict[str, Any]]) -> bool:
        for protocol in TABLES:
            with site.reader(protocol, "free") as read:
                assert [read() for _ in range(5)] == [VALUE] * 5
        heavy = [row for row in rows if row["bytes_per_s"] > len(VALUE) / 5 and row["user"] in ("free", "")]
        return {tuple(row.values())[:5] for row in heavy if row["busy_s_per_s"]} == wanted

    wait_until(lambda: is_shown(json.loads(command(site.cluster, "top", "--json").stdout)["load"]), "`zkv top`")
    wait_until(lambda: is_shown(json.loads(site.http("free", "/v1/console/load"))["load"]), "the console")
    assert b'zkv_table_requests_total{process="node1",table="redis-0"}' in site.http("free", "/metrics")


def test_only_a_reader_of_all_tables_sees_the_load(site: Site) -> None:
    assert json.loads(site.http("guest", "/v1/console/load"))["error"] == "AccessDeniedError"
    with (
        zkv.connect(target(site.cluster, "guest", "secret")) as client,
        pytest.raises(zkv.AccessDeniedError, match="no right to read all tables"),
    ):
        run(client.ask, read_load(client.shard_map().cluster))


@pytest.mark.parametrize("protocol", TABLES)
def test_a_hundred_callers_are_slowed_and_not_refused(site: Site, protocol: str) -> None:
    with site.reader(protocol, "counted") as read, ThreadPoolExecutor(100) as pool:
        began_s = time.monotonic()
        assert all(pool.map(lambda _: read() == VALUE, range(250)))
        assert RATES["counted"].requests_per_s * (time.monotonic() - began_s) >= 250 - 110, "but for the last batch"


@pytest.mark.parametrize("protocol", TABLES)
def test_replies_count_for_the_limit_of_bytes_and_the_log_names_the_wait(site: Site, protocol: str) -> None:
    def is_logged() -> bool:
        read()
        read()
        lines = site.cluster.log("node1").splitlines() if protocol == "zkv" else site.log
        words = ["user=weighed", "client=127.0.0.1", "waited_for=rate_limit", protocol.removeprefix("zkv")]
        return any(all(word in line for word in words) for line in lines)

    with site.reader(protocol, "weighed") as read:
        began_s = time.monotonic()
        assert [read() for _ in range(10)] == [VALUE] * 10
        assert 7 * len(VALUE) <= RATES["weighed"].bytes_per_s * (time.monotonic() - began_s)
        wait_until(is_logged, "the slow request")


def test_a_slowed_pipeline_keeps_its_order(site: Site) -> None:
    with site.redis("counted") as keys, keys.pipeline(transaction=False) as pipeline:
        for _ in range(100):
            pipeline.incr("counter")
        began_s = time.monotonic()
        assert pipeline.execute() == list(range(1, 101))
        assert RATES["counted"].requests_per_s * (time.monotonic() - began_s) >= 75


def test_a_backup_keeps_the_limits(site: Site, tmp_path: Path) -> None:
    path = str(tmp_path / "backup")
    for words in (
        ["user", "limit", "guest", "--requests", "3", "--bytes", "5kB"],
        ["backup", path],
        ["user", "limit", "guest", "--bytes", "0"],
        ["user", "limit", "free", "--requests", "1"],
        ["restore", path, "--replace", "--yes"],
    ):
        ended = command(site.cluster, *words)
        assert ended.returncode == 0, ended.stderr
    users = json.loads(command(site.cluster, "user", "list", "--json").stdout)["users"]
    rates = {one["name"]: Rate(one.get("requests_per_s", 0), one.get("bytes_per_s", 0)) for one in users}
    assert rates == RATES | {"guest": Rate(3, 5_000)}
