"""A client asks for a bounded amount of rows at a time. Its other large reads wait in order."""

import itertools

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv import errors, limits
from zkv.core.client import operations as ops
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.commands import WRITE_QUEUE_FULL, ReadGroup, Reason, Rejected


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster(shards=3)


@pytest.fixture
def keys(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Return the keys of a batch of shard 1, of which the client knows that two fill its window."""
    monkeypatch.setattr(limits, "ASKED_REPLY_BYTES", 80_000)
    keys = cluster.keys_in(1, 2)
    cluster.result(ops.mput(dict.fromkeys(keys, bytes(20_000))))
    cluster.result(ops.mget(keys))
    return keys


def test_large_reads_wait_in_order_and_a_get_passes(cluster: FakeCluster, keys: list[bytes]) -> None:
    calls = [cluster.ask(ops.mget(keys)) for _ in range(10)]
    assert cluster.result(ops.get(keys[0])) == bytes(20_000)
    for done in range(2, 11, 2):
        cluster.run(calls[done - 1])
        assert [call.done for call in calls] == [True] * done + [False] * (10 - done)
    assert max(len(group.keys) for _, group in cluster.groups(ReadGroup)) == 5


def test_refused_writes_are_repeated_in_order_before_new_ones(cluster: FakeCluster, keys: list[bytes]) -> None:
    cluster.fault = lambda address, group: Rejected(group.id, Reason.OVERLOADED, 0, WRITE_QUEUE_FULL)
    calls = [cluster.ask(ops.put(keys[0], bytes(80_000))) for _ in range(5)]
    cluster.run(for_ms=300)
    calls += [cluster.ask(ops.put(keys[0], bytes(80_000))) for _ in range(5)]
    assert len(cluster.groups()[-1][1].operations) == 1
    cluster.fault = lambda address, group: None
    cluster.run(*calls)
    first = calls[0].outcome
    assert [call.outcome for call in calls] == list(range(first, first + 10))


def test_read_behind_slow_replies_is_not_sent_again(cluster: FakeCluster, keys: list[bytes]) -> None:
    reply, delays = cluster.reply, itertools.count(200, 200)

    def reply_slowly(address: str, message: Message) -> None:
        reply(address, message, after_ms=next(delays) if isinstance(message, ReplyFrame) else 1)

    cluster.reply, before, calls = reply_slowly, len(cluster.groups(ReadGroup)), []
    for _ in range(8):
        calls.append(cluster.ask(ops.get(keys[0])))
        cluster.run(for_ms=2)
    cluster.run(*calls)
    assert (len(cluster.groups(ReadGroup)) - before, next(delays)) == (8, 1_800)


def test_shard_without_a_leader_does_not_fill_the_window(cluster: FakeCluster, keys: list[bytes]) -> None:
    cluster.fault = lambda address, group: Rejected(group.id, Reason.UNAVAILABLE, 0, "") if group.shard == 1 else None
    for _ in range(10):
        cluster.ask(ops.mget(keys))
    others = cluster.keys_in(2, 2)
    assert cluster.result(ops.mget(others), timeout_ms=200) == dict.fromkeys(others)


def test_waiting_read_ends_at_its_deadline_or_with_the_client(cluster: FakeCluster, keys: list[bytes]) -> None:
    cluster.fault = lambda address, group: Rejected(group.id, Reason.OVERLOADED, 0, "")
    calls = [cluster.ask(ops.mget(keys)) for _ in range(5)]
    short = cluster.ask(ops.mget(keys), timeout_ms=100)
    cluster.run(for_ms=120)
    assert isinstance(short.outcome, errors.Timeout)
    assert "behind other large requests" in str(short.outcome)
    assert len(cluster.router.abandon()) == len(calls)


def test_refused_write_does_not_wait_for_writes_that_need_its_numbers(cluster: FakeCluster, keys: list[bytes]) -> None:
    rows = dict.fromkeys(cluster.keys_in(1, 1_000), bytes(40))
    cluster.fault = lambda address, group: Rejected(group.id, Reason.OVERLOADED, 0, WRITE_QUEUE_FULL)
    calls = [cluster.ask(ops.mput(rows)) for _ in range(12)]
    cluster.run(for_ms=10)
    calls += [cluster.ask(ops.mput(rows)) for _ in range(2)]
    refusal, cluster.fault = cluster.fault, lambda address, group: None
    cluster.run(*calls[:5])
    cluster.fault = refusal
    cluster.run(for_ms=50)
    cluster.fault = lambda address, group: None
    cluster.run(*calls)
    assert [type(call.outcome) for call in calls] == [dict] * 14
