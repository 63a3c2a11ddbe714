"""The calls of a pipeline on one key take effect in their order, and the caller does not wait for that."""

from collections.abc import Iterator
from unittest.mock import Mock

import pytest

import zkv
from tests.client.fake_server import FakeServer
from zkv.client.pipeline import TURN_KEYS_MAX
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


def delete_after_a_refused_call(many):
    with pytest.raises(zkv.InvalidRequest):
        many.get("k", timeout_s=-1)
    return many.delete("k")


@pytest.mark.parametrize(
    "repeat",
    [
        lambda many: many.get("k"),
        lambda many: many.mdelete(["j", "k"]),
        lambda many: [many.append("log", "1"), many.append("log", "2"), many.delete("k")][-1],
        delete_after_a_refused_call,
    ],
    ids=["read", "batch", "after calls that need no turn", "after a refused call"],
)
def test_first_repeated_key_follows_a_call_that_went_without_a_turn(server: FakeServer, repeat) -> None:
    with zkv.connect(server.coordinator) as client:
        client.put("k", "0")
        silence(server, b"k")
        many = client.pipeline()
        first = many.put("k", "1", timeout_s=0.5)
        for number in range(20):
            many.put(f"other{number}", "1", timeout_s=0.5)
        assert "an earlier call of the pipeline" in repeat(many).error().what
        assert first.error().effect == "unknown"


def test_calls_on_distinct_keys_get_no_turn_and_leave_nothing(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client, client.pipeline() as many:
        for _ in range(2):
            for number in range(100):
                many.put(f"k{number}", "1")
            many.wait()
    assert (many._gives_turns, many._keys, many._without_turn) == (False, set(), {})


def test_held_calls_wait_for_a_slow_one_and_end_with_it(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        client.put("k", "0")
        silence(server, b"k")
        many = client.pipeline()
        first = many.put("k", "1", timeout_s=1.5)
        later = [many.put("k", "2", timeout_s=0.1) for _ in range(1_000)]
        assert {(type(one.error()), one.error().effect) for one in later} == {(zkv.Unavailable, "none")}
        assert first.error().effect == "unknown"


def test_interrupted_end_of_the_block_sends_no_held_call(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    with zkv.connect(server.coordinator) as client:
        client.put("k", "0")
        silence(server, b"k")
        many = client.pipeline()
        first, held = many.put("k", "1", timeout_s=60), many.put("k", "2")
        monkeypatch.setattr(many, "wait", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt), many:
            pass
        server.run_in_thread(server.silent.clear)
        assert (first.error(), held.error().effect, client.get("k")) == (None, "none", b"1")


def test_very_long_batch_keeps_its_place_without_a_turn(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client, client.pipeline() as many:
        before = many.put("7", "first")
        batch = many.mput(dict.fromkeys(map(str, range(TURN_KEYS_MAX + 1)), "batch"))
        assert before.is_done
        read = many.get(str(TURN_KEYS_MAX))
        assert batch.is_done
        assert read.result() == b"batch"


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
