"""A gateway of a cluster that gets its first users: every protocol asks for a login, and a revocation ends it."""

from collections.abc import Iterator

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.access.probes import RedisConnection, command, documents_of, status_of
from tests.gateway.gateways import running_gateway
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running:
        yield running


@pytest.fixture(scope="module")
def ports(cluster: Cluster) -> Iterator[list[int]]:
    """Those of HTTP, Redis and MongoDB."""
    with ClaimedPorts(3) as claimed:
        http, redis, mongo = (f"127.0.0.1:{port}" for port in claimed.ports)
        with running_gateway(cluster, "--keys", str(cluster.keys), "--http", http, "--redis", redis, "--mongo", mongo):
            yield claimed.ports


def test_users_of_the_cluster_are_those_of_each_protocol(cluster: Cluster, ports: list[int]) -> None:
    http, redis, mongo = ports
    with RedisConnection(redis) as connection:
        assert (status_of(http), connection("SET", "a", "1"), documents_of(mongo)) == (404, b"OK", 0)
        command(cluster, "role", "grant", "app", "write", "*")
        command(cluster, "user", "add", "ada", "--role", "app", password="ada")
        wait_until(lambda: connection("GET", "a") is None, "the gateway has closed a connection without a login")
    with RedisConnection(redis) as connection:
        assert connection("GET", "a") == "NOAUTH Authentication required."
        assert connection("AUTH", "ada", "ada") == b"OK"
        assert (status_of(http), documents_of(mongo)) == (401, 13)
        assert (status_of(http, "ada"), connection("GET", "a"), documents_of(mongo, "ada")) == (404, b"1", 0)
        command(cluster, "user", "remove", "ada")
        wait_until(lambda: connection("GET", "a") is None, "the gateway has closed the connection of the user")
    assert (status_of(http, "ada"), documents_of(mongo, "ada")) == (401, 18)
