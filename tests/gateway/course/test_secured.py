"""The course's routes on a cluster with keys and users."""

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.access.probes import command
from tests.gateway.gateways import running_gateway
from zkv.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]
RIGHTS = {"root": ("admin", "*"), "reader": ("read", "default"), "other": ("read", "shop")}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(secure=True) as running:
        for user, right in RIGHTS.items():
            command(running, "role", "grant", user, *right)
            command(running, "user", "add", user, "--role", user, password=user)
        yield running


@pytest.fixture(scope="module")
def ports(cluster: Cluster) -> Iterator[range]:
    with ClaimedPorts(1, beside=(1, 2)) as claimed:
        first = claimed.ports[0]
        with running_gateway(cluster, "--keys", str(cluster.keys), "--course", f"127.0.0.1:{first}-{first + 2}"):
            yield range(first, first + 3)


def send(port: int, path: str, user: str, body: object = None) -> tuple[int, Any]:
    headers = {"Authorization": "Basic " + b64encode(f"{user}:{user}".encode()).decode()} if user else {}
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, json.loads(response.read())


def test_replicas_are_read_only_with_the_right(cluster: Cluster, ports: range) -> None:
    with cluster.client() as client:
        client.put("a", "Alice", w="all")
    for port in ports:
        wait_until(lambda port=port: send(port, "/get_local/a", "reader")[1].get("value") == "Alice", "it has the row")
        assert [send(port, "/get_local/a", user)[0] for user in ("", "other")] == [401, 403]
    assert send(ports[0], "/status?table=gateway-settings", "reader")[0] == 403


def test_replica_shows_no_more_than_get(cluster: Cluster, ports: range) -> None:
    """The parts of large values have keys that are too long for users."""
    with cluster.client(timeout_s=30) as client:
        client.put("large", bytes(VALUE_BYTES_MAX + 1))
        client.put("expired", "x", ttl_s=0.01)
        client.put("deleted", "x")
        client.delete("deleted")
    for key, status in (("large", 413), ("expired", 404), ("deleted", 404), ("k" * (KEY_BYTES_MAX + 1), 413)):
        for port, route in ((port, route) for port in ports for route in ("get", "get_local")):
            wait_until(
                lambda asked=(port, f"/{route}/{key}"), status=status: send(*asked, "reader")[0] == status,
                f"/{route}/{key[:10]} answers {status}",
            )


def test_transfer_counts_rows_that_were_just_written(cluster: Cluster, ports: range) -> None:
    with cluster.client(timeout_s=30) as client:
        client.create_table("shop", shards=1)
        client.mput({f"user{number}": "1" for number in range(250)}, table="shop")
    (shard,) = send(ports[0], "/status?table=shop", "other")[1]["keys_by_shard"]
    assert send(ports[1], "/assign_shard", "other", {"shard_id": int(shard)})[0] == 403
    assert send(ports[1], "/assign_shard", "root", {"shard_id": int(shard)})[1].get("keys") == 250
