"""The calls of a pipeline on one key take effect in their order, and the caller does not wait for that."""

from collections.abc import Iterator

import pytest

import zkv
from tests.client.fake_server import FakeServer
from zkv.testing import Cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


def silence(server: FakeServer, key: bytes) -> None:
    server.run_in_thread(lambda: server.silent.add(server.leader_address(server.shard_of(key))))


def test_reads_see_the_writes_before_them_in_few_frames(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client, client.pipeline() as many:
        reads = []
        for number in range(600):
            many.put(key := f"k{number % 300}", str(number))
            reads.append(many.get(key))
    assert [int(read.result()) for read in reads] == list(range(600))
    assert server.frames < 600


def test_held_call_delays_no_other_key_and_ends_with_the_client(server: FakeServer) -> None:
    slow, other = (server.key_in(shard) for shard in list(server.shards)[:2])
    assert server.leader_address(server.shard_of(slow)) != server.leader_address(server.shard_of(other))
    with zkv.connect(server.coordinator, timeout_s=60) as client:
        silence(server, slow)
        many = client.pipeline()
        _, held = many.put(slow, "1"), many.put(slow, "2")
        many.put(other, "3")
        assert many.get(other).result() == b"3"
    assert isinstance(error := held.error(), zkv.Unavailable)
    assert error.effect == "none"


def test_held_call_outlasts_its_timeout_behind_a_slow_one(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        client.put("k", "0")
        silence(server, b"k")
        many = client.pipeline()
        first, second = many.put("k", "1", timeout_s=1.5), many.put("k", "2", timeout_s=0.1)
        assert second.error() is not None
        assert first.is_done


def test_first_write_follows_the_reads_before_it(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        silence(server, b"k")
        many = client.pipeline()
        read = many.get("k", timeout_s=0.3)
        assert many.put("k", "1", timeout_s=0.01).error() is not None
        assert read.is_done


@pytest.mark.cluster
def test_small_put_does_not_pass_a_large_one() -> None:
    with Cluster(nodes=1) as cluster, cluster.client() as client, client.pipeline() as many:
        many.put("k", bytes(3 << 20))
        large = many.get("k")
        many.mput({"j": "1", "k": "1"})
        many.increment("k")
        assert (many.get("k").result(), len(large.result())) == (b"2", 3 << 20)
