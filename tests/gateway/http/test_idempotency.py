"""Requests with an Idempotency-Key through two gateways, of which one is killed or paused meanwhile."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException

import pytest

from tests.gateway.http.requests import ask
from zkv.gateway.http.idempotency_keys import REQUESTS_TABLE
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

ROUNDS = 4
REQUESTS = 24  # of a round, all at the same time


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(gateways=2) as running:
        yield running


def address_of(cluster: Cluster, name: str) -> str:
    return cluster.gateway(name).http_url.removeprefix("http://")


def order(address: str, name: str) -> str | None:
    """Count the order, and remove its marker. Returns the response if it has succeeded."""
    body = {"then": [{"op": "increment", "key": name}, {"op": "delete", "key": f"{name}/marker"}]}
    with suppress(OSError, HTTPException):
        status, response = ask(address, "POST", "/v1/transactions", json.dumps(body), Idempotency_Key=name)
        assert status in (200, 409, 503, 504), response
        return response if status == 200 else None
    return None


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_each_request_has_one_effect_and_the_first_response(cluster: Cluster, fault: str) -> None:
    first = '{"succeeded":true,"results":[{"value":1},{"deleted":true}]}\n'
    failing, other = address_of(cluster, "gateway1"), address_of(cluster, "gateway2")

    def repeat(name: str) -> str:
        return next(filter(None, (order(other, name) for _ in range(10))))

    with cluster.client(timeout_s=20) as client, ThreadPoolExecutor(2 * REQUESTS) as pool:
        for number in range(ROUNDS):
            names = [f"{fault}/{number}/{place}" for place in range(REQUESTS)]
            client.mput({f"{name}/marker": "" for name in names})
            interrupted = [pool.submit(order, failing, name) for name in names]
            assert client.wait(names[number * REQUESTS // ROUNDS], version=0)
            getattr(cluster, fault)("gateway1")
            assert set(pool.map(repeat, names)) == {first}
            cluster.start("gateway1") if fault == "kill" else cluster.resume("gateway1")
            assert {one.result() for one in interrupted} <= {first, None}
            assert set(client.mget(names).values()) == {b"1"}
        with client.snapshot(REQUESTS_TABLE) as view:
            assert [entry.key for entry in view.entries(REQUESTS_TABLE) if entry.ttl_s is None] == []


def test_list_of_tables_shows_the_change_of_another_gateway(cluster: Cluster) -> None:
    one, other = address_of(cluster, "gateway1"), address_of(cluster, "gateway2")
    for method, status in [("PUT", 200), ("DELETE", 404)] * 3:
        assert ask(one, method, "/v1/tables/brief")[0] in (201, 204)
        assert ask(other, "GET", "/v1/tables/brief")[0] == status
