"""The results of batches and of abandoned requests."""

import msgspec
import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REQUEST_LOST
from tests.core.client.faults import reject, reply_frame
from zkv import errors
from zkv.core.client import operations as ops
from zkv.core.shard.commands import ReadGroup, Reason, Rejected, WriteGroup
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.ids import ShardId


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster(shards=3)


def test_partly_failed_batch_has_result_of_each_key(cluster: FakeCluster) -> None:
    bad = cluster.key_in(2)
    rows = {cluster.key_in(1): b"a", bad: b"b", cluster.key_in(3): b"c"}

    def fault(address: str, group: Group) -> GroupReply | None:
        if isinstance(group, WriteGroup) and any(one.key == bad for one in group.operations):
            return Rejected(group.id, Reason.DISK_FULL, 0, "the disk is full")
        return None

    cluster.fault = fault
    error = cluster.result(ops.mput(rows))
    assert isinstance(error, errors.Overloaded)
    assert list(error.results) == list(rows)
    assert isinstance(error.results[bad], errors.Overloaded)
    assert [error.results[key] for key in rows if key != bad] == [1, 1]
    assert error.effect == "unknown"  # part of it took effect; see `results`
    assert "1 of 3 keys" in str(error)


def test_fully_rejected_batch_has_no_effect(cluster: FakeCluster) -> None:
    cluster.fault = reject(Reason.DISK_FULL)
    error = cluster.result(ops.mput({b"k%d" % number: b"v" for number in range(20)}))
    assert isinstance(error, errors.Overloaded)
    assert error.effect == "none"
    assert len(error.results) == 20


def test_batch_with_missing_copies_has_effect_done(cluster: FakeCluster) -> None:
    rows = {cluster.key_in(1): b"a", cluster.key_in(2): b"b"}
    cluster.fault = lambda address, group: (
        Rejected(group.id, Reason.LEVEL_NOT_REACHED, 1, "committed, but not everywhere") if group.shard == 2 else None
    )
    error = cluster.result(ops.mput(rows, w="all"))
    assert isinstance(error, errors.Timeout)
    assert error.effect == "done"


@pytest.mark.parametrize("late_reply", [True, False])
def test_retried_batch_read_returns_each_key_once(cluster: FakeCluster, late_reply: bool) -> None:
    pair, other = [cluster.key_in(1, number) for number in range(2)], cluster.key_in(2)
    cluster.result(ops.mput(dict.fromkeys((*pair, other), b"v")))
    held: list[tuple[str, ReadGroup]] = []

    def one_attempt_is_slow_and_one_shard_silent(address: str, group: Group) -> str | None:
        if not isinstance(group, ReadGroup):
            return None
        if set(group.keys) == {other}:
            return REQUEST_LOST
        held.append((address, group))
        return REQUEST_LOST if len(held) == 1 else None

    cluster.fault = one_attempt_is_slow_and_one_shard_silent
    call = cluster.ask(ops.mget([*pair, other]), timeout_ms=3_000)
    cluster.run(for_ms=1_000)
    assert len(held) > 1
    if late_reply:
        address, group = held[0]
        cluster.reply(address, reply_frame(cluster, cluster.do(cluster.shards[cluster.shard_of(pair[0])], group)))
    cluster.run(for_ms=500)
    assert not call.done
    cluster.run(call)
    assert isinstance(call.outcome, errors.Timeout)
    assert [call.outcome.results[key] for key in pair] == [b"v", b"v"]
    assert isinstance(call.outcome.results[other], errors.Timeout)


def test_abandoned_requests_state_their_effect(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    cluster.silent.add("n1:1")
    sent = cluster.ask(ops.put(key, b"v"))
    cluster.run(for_ms=10)
    unsent = cluster.ask(ops.put(key, b"v"))
    ended = dict(cluster.router.abandon())
    assert {type(ended[sent]), type(ended[unsent])} == {errors.Unavailable}
    assert (ended[sent].effect, ended[unsent].effect) == ("unknown", "none")
    assert cluster.router.unfinished == 0


def test_abandoned_batch_has_result_of_each_key(cluster: FakeCluster) -> None:
    done, lost = cluster.key_in(1), cluster.key_in(2)
    cluster.result(ops.get(done))
    cluster.silent.add("n2:1")
    batch = cluster.ask(ops.mput({done: b"v", lost: b"v"}))
    cluster.run(for_ms=10)
    error = dict(cluster.router.abandon())[batch]
    assert isinstance(error, errors.Unavailable)
    assert error.results[done] == 1
    assert isinstance(error.results[lost], errors.Unavailable)
    assert error.results[lost].effect == error.effect == "unknown"


def test_abandon_keeps_finished_results(cluster: FakeCluster) -> None:
    request = ops.put("k", "v", if_version=7)
    cluster.result(request)
    again = cluster.ask(request)
    assert isinstance(dict(cluster.router.abandon())[again], errors.InvalidRequest)


def test_abandon_ends_request_without_shard(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    info = cluster.shards[ShardId(1)].info
    cluster.change(msgspec.structs.replace(info, end=info.start + b"\0", range_version=2))
    cluster.run(for_ms=100)
    unplaced = cluster.ask(ops.get(key))
    assert [call for call, _ in cluster.router.abandon()] == [unplaced]
