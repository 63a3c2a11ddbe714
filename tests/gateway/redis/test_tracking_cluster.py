"""CLIENT TRACKING on real processes: each way to change a key leads to an invalidation."""

import socket
import sys
import time
from contextlib import closing

import pytest

from tests.gateway.gateways import running_gateway
from tests.gateway.redis.invalidations import ALL, invalidation
from tests.gateway.redis.socket_clients import Connection
from zkv.cli.main import run
from zkv.gateway.redis.protocol import limits
from zkv.testing.cluster import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]


class Cache(Connection):
    """A connection that tracks its reads."""

    def __init__(self, port):
        super().__init__(port)
        self._socket.settimeout(60)
        self("HELLO", 3), self("CLIENT", "TRACKING", "ON")

    def messages(self):
        """Those that arrive before the reply to a further command."""
        self._socket.sendall(b"ECHO end\r\n")
        return [*iter(self.next, b"end")]

    def keep(self, *read):
        """The reply of a read that no invalidation has followed."""
        while True:
            self.messages()
            reply = self(*read)
            if not self.messages():
                return reply

    def await_invalidation(self, key):
        message = self.next()
        assert message in (ALL, invalidation(key))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(data=tmp_path_factory.mktemp("tracking"), gateways=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def ports(cluster):
    """Of a second gateway: standalone, and in cluster mode."""
    with ClaimedPorts(2) as claimed:
        plain, in_cluster = [f"127.0.0.1:{port}" for port in claimed.ports]
        with running_gateway(cluster, "--redis", plain, "--redis-cluster", in_cluster):
            yield claimed.ports


@pytest.fixture
def cache(ports):
    with closing(Cache(ports[0])) as cache:
        yield cache


@pytest.fixture
def writer(cluster):
    with closing(Connection(int(cluster.redis_url.rpartition(":")[2].partition("/")[0]))) as writer:
        yield writer


def zkv(cluster, *words):
    assert run([*map(str, words), "--address", cluster.address]) == 0


def test_commands_with_two_keys_or_databases(cache, writer):
    writer("SELECT", 1), writer("HSET", "a", "f", 1)
    for selected, command, database, key in [
        (1, "COPY a b", 1, "b"),
        (1, "RENAME b c", 1, "b"),
        (1, "RENAME c d", 1, "d"),
        (1, "MOVE d 2", 2, "d"),  # it has no table yet
        (2, "MOVE d 1", 2, "d"),
        (1, "COPY d e DB 2", 2, "e"),
    ]:
        cache.messages(), cache("SELECT", database), writer("SELECT", selected)
        before = cache.keep("EXISTS", key)
        assert writer(*command.split()) in (1, b"OK")
        cache.await_invalidation(key)
        assert cache.keep("EXISTS", key) != before


@pytest.mark.parametrize(("command", "name"), [("export", "dump.rdb"), ("backup", "backup.zkv")])
def test_an_import_and_a_restore(cluster, cache, writer, tmp_path, command, name):
    load = ["import"] if command == "export" else ["restore", "--replace", "--yes"]
    writer("FLUSHALL"), writer("SET", "a", "saved")
    zkv(cluster, command, tmp_path / name)
    with cluster.client() as client:
        for change in (lambda: writer("DEL", "a"), lambda: client.drop_table("redis-0")):
            change()
            while cache.keep("GET", "a") is not None:
                pass
            zkv(cluster, *load, tmp_path / name)
            cache.await_invalidation("a")
            assert cache.keep("GET", "a") == b"saved"
            writer("SET", "a", "later")
            cache.await_invalidation("a")


def test_a_broadcast_has_the_writes_and_expiries_of_another_gateway(cache, writer):
    cache("CLIENT", "TRACKING", "OFF"), cache("SELECT", 5), writer("SELECT", 5)
    cache("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "p:")
    writer("SET", "creates the table", 1)
    assert [cache.next(), cache.next()] == [ALL, ALL]
    writer("SET", "other", 1), writer("RPUSH", "p:list", *["x" * 1_000] * 50), writer("SET", "p:a", 1, "PX", 300)
    assert [cache.next() for _ in range(3)] == [*map(invalidation, ["p:list", "p:a", "p:a"])]
    writer("FLUSHDB")
    cache.await_invalidation("p:list")


def test_cluster_mode(ports, writer):
    with closing(Cache(ports[1])) as cache:
        writer("SET", "a", 1)
        assert cache.keep("GET", "a") == b"1"
        writer("SET", "a", 2)
        cache.await_invalidation("a")


def test_no_invalidation_interrupts_a_streamed_reply(ports, cache, writer):
    value = "x" * (limits.LOADED_STRINGS_BYTES + 1)
    writer("SET", "large", value), writer("SET", "a", 1)
    with closing(Cache(ports[0])) as witness:
        cache.keep("GET", "a"), witness.keep("GET", "a")
        cache._socket.sendall(b"GET large\r\n")
        cache._socket.recv(1, socket.MSG_PEEK)
        writer("SET", "a", 2)
        witness.await_invalidation("a")
    assert cache.next() == value.encode()
    assert cache.messages() == [invalidation("a")]
    writer("APPEND", "large", "y")
    assert cache.next() == invalidation("large")


@pytest.mark.parametrize("database", [0, 9])
def test_a_gateway_that_cannot_reach_the_cluster_invalidates_all(cluster, cache, writer, database):
    writer("SET", "a", 1), cache("SELECT", database), cache.keep("GET", "a")
    began_s = time.monotonic()
    for name in cluster.names:
        cluster.pause(name)
    try:
        assert cache.next() == ALL
        sys.stdout.write(f"invalidated after {time.monotonic() - began_s:.1f} s\n")
    finally:
        for name in cluster.names:
            cluster.resume(name)
    cluster.wait_until_serving()
