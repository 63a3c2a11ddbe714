"""The HTTP API and the metrics against a real cluster."""

import json
import re
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from tests.gateway.gateways import running_gateway
from tests.gateway.http.requests import ask
from zkv.gateway.http.idempotency_keys import REQUESTS_TABLE
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

KEYS = "/v1/tables/default/keys"


@pytest.fixture(scope="module")
def ports() -> Iterator[list[int]]:
    """Those of the gateway, and of the metrics of node1."""
    with ClaimedPorts(2) as claimed:
        yield claimed.ports


@pytest.fixture(scope="module")
def cluster(ports: list[int]) -> Iterator[Cluster]:
    with Cluster(options={"node1": ["--metrics", f"127.0.0.1:{ports[1]}"]}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def address(cluster: Cluster, ports: list[int]) -> Iterator[str]:
    """The address of a gateway."""
    address = f"127.0.0.1:{ports[0]}"
    with running_gateway(cluster, "--http", address):
        yield address


def test_cursor_of_another_table_gives_none_of_its_changes(cluster: Cluster, address: str) -> None:
    with cluster.client() as client:
        client.create_table("salaries", shards=1)
        cursor = client.watch(table="salaries").cursor
        client.put("ada", "secret", table="salaries")
        client.put("ada", "public")
    _, text = ask(address, "GET", f"/v1/tables/default/watch?after={cursor}")
    assert ('"status":410' in text, "secret" in text) == (True, False)


def test_a_read_waits_for_a_change(address: str) -> None:
    version = json.loads(ask(address, "PUT", f"{KEYS}/job", "queued")[1])["version"]
    known = {"If_None_Match": f'"{version}"'}
    assert ask(address, "GET", f"{KEYS}/job", **known) == (304, "")
    with ThreadPoolExecutor() as pool:
        changed = pool.submit(ask, address, "GET", f"{KEYS}/job", Prefer="wait=60", **known)
        created = pool.submit(ask, address, "GET", f"{KEYS}/result", Prefer="wait=60")
        assert ask(address, "PUT", f"{KEYS}/job", "running", If_Match="*")[0] == 200
        assert ask(address, "PUT", f"{KEYS}/result", "42")[0] == 200
        assert (changed.result(), created.result()) == ((200, "running"), (200, "42"))


def events(address: str, **headers: str) -> Generator[tuple[str, dict[str, object]]]:
    """Yield the cursor of the start without data, then each change with its cursor."""
    connection = HTTPConnection(address, timeout=60)
    connection.request("GET", "/v1/tables/default/watch", headers=headers)
    with closing(connection), connection.getresponse() as response:
        assert (response.status, response.headers["Content-Type"]) == (200, "text/event-stream")
        cursor = ""
        while line := response.readline().decode():
            name, _, text = line.rstrip().partition(": ")
            if name == "data":
                yield cursor, json.loads(text)
            elif name == "id" and not cursor:
                yield text, {}
            cursor = text if name == "id" else cursor


def test_changes_are_events_that_resume(address: str) -> None:
    with closing(events(address)) as feed:
        next(feed)
        version = json.loads(ask(address, "PUT", f"{KEYS}/watched", "1")[1])["version"]
        assert ask(address, "DELETE", f"{KEYS}/watched")[0] == 204
        cursor, stored = next(feed)
        assert stored == {"key": "watched", "value": "1", "version": version}
        _, deleted = next(feed)
        assert deleted == {"key": "watched", "value": None, "version": version + 1}
    with closing(events(address, **{"Last-Event-ID": cursor})) as resumed:
        assert [next(resumed)[1], next(resumed)[1]] == [{}, deleted]


def test_a_repeated_request_takes_effect_once(address: str) -> None:
    def increment(_: int) -> tuple[int, str]:
        return ask(address, "POST", f"{KEYS}/orders/increment", Idempotency_Key="order-1")

    with ThreadPoolExecutor() as pool:
        assert set(pool.map(increment, range(8))) == {(200, '{"value":1}\n')}
    assert ask(address, "GET", f"{KEYS}/orders") == (200, "1")
    status, problem = ask(address, "POST", f"{KEYS}/orders/increment", '{"by": 2}', Idempotency_Key="order-1")
    assert (status, json.loads(problem)["effect"]) == (422, "none")


def test_a_repeated_put_or_delete_keeps_a_later_write(address: str, cluster: Cluster) -> None:
    row = f"{KEYS}/repeated"
    for method, path, body in (("PUT", f"{row}?ttl=1h", "a" * 2**20), ("DELETE", row, "")):
        first = ask(address, method, path, body, Idempotency_Key=method)
        with cluster.client(timeout_s=20) as client:
            entry = client.get_entry("repeated")
        assert (entry and (entry.value.decode() == body, entry.ttl_s is not None)) == ((True, True) if body else None)
        ask(address, "PUT", row, "later")
        assert ask(address, method, path, body, Idempotency_Key=method) == first
        assert ask(address, "GET", row) == (200, "later")
    assert ask(address, "PUT", row, "", Idempotency_Key="DELETE")[0] == 422
    assert ask(address, "PUT", f"{row}?w=all", "b", Idempotency_Key="all")[0] == 400
    assert ask(address, "PUT", row, "b" * (2**20 + 1), Idempotency_Key="large")[0] == 413
    assert ask(address, "GET", row) == (200, "later")
    ask(address, "PUT", row, "b" * 2**21)
    assert ask(address, "DELETE", row, Idempotency_Key="large")[0] == 204


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_an_idempotency_key_changes_no_status(address: str, method: str) -> None:
    row = f"{KEYS}/conditional"

    def outcome(exists: bool, name: str, tags: str, **headers: str) -> tuple[int, tuple[int, str]]:
        version = json.loads(ask(address, "PUT", row, "old")[1])["version"]
        if not exists:
            ask(address, "DELETE", row)
        status, _ = ask(address, method, row, "new", **{name: tags.format(version)}, **headers)
        return status, ask(address, "GET", row)

    for exists in (False, True):
        for name in ("If_Match", "If_None_Match"):
            for tags in ("*", '"{}"', '"999999999"', '"999999999", "{}"'):
                case = (exists, name, tags)
                assert outcome(*case, Idempotency_Key=f"{method} {case}") == outcome(*case), case


def test_response_is_stored_with_a_ttl_also_after_its_table_was_dropped(address: str, cluster: Cluster) -> None:
    with cluster.client(timeout_s=20) as client:
        for count in (1, 2):
            response = ask(address, "POST", f"{KEYS}/drops/increment", Idempotency_Key="drop")
            assert response == (200, f'{{"value":{count}}}\n')
            entry = client.get_entry("drop", table=REQUESTS_TABLE)
            assert entry is not None
            assert entry.ttl_s is not None
            assert ask(address, "DELETE", f"/v1/tables/{REQUESTS_TABLE}")[0] == 204


def test_repeated_request_for_a_lock_gets_its_token(address: str) -> None:
    first = ask(address, "PUT", "/v1/locks/repeated?ttl=60s", Idempotency_Key="mine")
    assert first[0] == 200
    assert ask(address, "PUT", "/v1/locks/repeated?ttl=60s", Idempotency_Key="mine") == first
    assert ask(address, "PUT", "/v1/locks/repeated?ttl=60s", Idempotency_Key="other")[0] == 409
    assert ask(address, "PUT", "/v1/locks/repeated?ttl=60s")[0] == 409


def test_metrics_come_from_one_process_or_from_all(address: str, ports: list[int]) -> None:
    assert ask(address, "PUT", f"{KEYS}/counted", "1")[0] == 200
    status, own = ask(f"127.0.0.1:{ports[1]}", "GET", "/metrics")
    assert status == 200
    assert set(re.findall(r'process="(\w+)"', own)) == {"node1"}
    assert 'zkv_log_flush_duration_seconds_bucket{process="node1",le="+Inf"}' in own
    _, of_all = ask(address, "GET", "/metrics")
    assert set(re.findall(r'zkv_up{process="(\w+)"} 1', of_all)) == {"coordinator", "node1", "node2", "node3"}
    assert 'zkv_gateway_requests_total{protocol="http",command="PUT",outcome="200"}' in of_all
    assert json.loads(ask(address, "GET", "/healthz")[1])["serves"] is True


def test_operations_that_share_requests_have_their_own_results(cluster: Cluster, address: str) -> None:
    def batch(*operations: dict[str, str]) -> list[dict[str, Any]]:
        reply = ask(address, "POST", "/v1/batch", json.dumps({"operations": operations}))[1]
        return list(json.loads(reply)["results"])

    values = {f"row{number}": "x" * (number * 100) for number in range(50)}
    with cluster.client() as client:
        client.put("row1", bytes(2_000_000))
        large = client.put("large", bytes(2_000_000))
        puts = [{"op": "put", "key": key, "value": value} for key, value in values.items()]
        *stored, refused = batch(*puts, {"op": "put", "table": "missing", "key": "a", "value": ""})
    gets = [{"op": "get", "key": key} for key in ("large", "none", *values)]
    *found, unread = batch(*gets, {"op": "get", "table": "missing", "key": "a"})
    assert found[:2] == [{"key": "large", "value_bytes": 2_000_000, "version": large}, {"key": "none", "value": None}]
    assert found[2:] == [{"key": key, "value": values[key], **one} for key, one in zip(values, stored, strict=True)]
    assert (refused["problem"]["status"], unread["problem"]["status"]) == (404, 404)
