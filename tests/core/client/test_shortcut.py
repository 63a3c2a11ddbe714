"""A lone request bypasses the router's queues. The router continues it as a retry if its first attempt fails."""

import pytest

from tests.core.client.fake_cluster import Call, FakeCluster
from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, SeparateBatches
from zkv.core.client.retry_policy import ATTEMPT_MS
from zkv.core.client.shortcut import UNUSUAL, Shortcut
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.atomic_batch import Append, CheckVersion
from zkv.core.shard.commands import EFFECT_NONE, MAJORITY, Put, Reason, Rejected
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import ConditionFailed, Timeout, Unavailable


class Cluster(FakeCluster):
    """`path` has a connection of its own."""

    def __init__(self, **options: object) -> None:
        super().__init__(**options)  # type: ignore[arg-type]
        assert self.result(ops.get("warm")) is None
        self.run(for_ms=100)
        self.sent.clear()
        self.path: Shortcut = self.router.new_shortcut()
        self.key = self.key_in(1)

    def send(self, request: KeyRequest[object], timeout_ms: int = 5_000) -> ReplyFrame:
        group = self.path.begin(request, self.now_ms + timeout_ms, self.now_ms)
        assert group is not None
        frame = self.reply_to(self.path.address, self.path.frame((group,)))
        assert isinstance(frame, ReplyFrame)
        return frame

    def short(self, request: KeyRequest[object]) -> object:
        frame = self.send(request)
        result = self.path.end(frame.replies[0], frame)
        return self.result(self.path.hand_over(frame.replies[0], frame)) if result is UNUSUAL else result


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("options", [{}, {"given": ("n2:1",), "direct": False}], ids=["direct", "forwarded"])
def test_usual_calls_do_not_need_the_router(options: dict[str, object]) -> None:
    cluster = Cluster(**options)
    for key in (cluster.key_in(1), cluster.key_in(2)):
        assert cluster.short(ops.put(key, "1"))
        assert cluster.short(ops.increment(key, 2)) == 3
        assert cluster.short(ops.get(key)) == b"3"
        assert isinstance(cluster.short(ops.put(key, "2", if_absent=True)), ConditionFailed)
        assert cluster.short(ops.delete(key)) is True
    assert cluster.sent == []


def test_read_of_a_few_keys_is_short_only_within_one_shard() -> None:
    cluster = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",))
    cluster.short(ops.put("b", "1"))
    assert cluster.short(ops.mget(["b", "a"])) == {b"b": b"1", b"a": None}
    assert cluster.short(ops.mget(["m"])) == {b"m": None}
    assert cluster.sent == []
    for keys in (["a", "m"], ["m", "a"], []):
        assert cluster.path.begin(ops.mget(keys), cluster.now_ms + 100, cluster.now_ms) is None


def batch_of(*operations: object, kind: type[AtomicRequest[object]] = AtomicRequest) -> KeyRequest[object]:
    return kind(WRITE, "default", MAJORITY, operations, lambda results, _: results, 100, single=False)


def test_batch_is_short_only_with_a_few_simple_operations_in_one_shard() -> None:
    cluster, put = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",)), Put(b"a", b"")
    others = [batch_of(put, Put(b"m", b"")), batch_of(*[put] * 9), batch_of(put, Append(b"a/", b"")), batch_of()]
    for request in (*others, batch_of(put, put, kind=SeparateBatches)):
        assert cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms) is None
    assert cluster.path.begin(batch_of(*[put] * 8), cluster.now_ms + 100, cluster.now_ms) is not None


def test_batch_keeps_a_number_for_each_operation_at_a_handover() -> None:
    cluster = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",))
    for first in (1, 4):
        request = batch_of(CheckVersion(b"a", 0), Put(b"a", b""), Put(b"b", b""))
        group = cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms)
        [(part, _)] = cluster.path.hand_over(None, None).attempt.spans
        assert (group.batches[0].first, group.lowest) == (first, first)
        assert (part.first, part.sequences.first, part.sequences.unanswered) == (first, first, 3)


def test_other_requests_are_left_to_the_router(cluster: Cluster) -> None:
    submitted = ops.get("k")
    cluster.result(submitted)
    large = ops.put("k", bytes(limits.VALUE_BYTES_MAX + 1))
    others = [ops.get("k", table="other"), ops.get("k", r="any"), ops.put("k", "v", w="all"), ops.mget(["k"])]
    for request in (*others, ops.append("k/", "v"), large, submitted):
        assert cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms) is None


def test_write_without_reply_is_retried_under_its_number(cluster: Cluster) -> None:
    for count in (1, 2, 3):
        cluster.send(ops.increment(cluster.key))
        assert cluster.result(cluster.path.hand_over(None, None)) == count
    assert len(cluster.effects) == 3
    assert [(group.first, group.retry) for _, group in cluster.groups()] == [(1, True), (2, True), (3, True)]
    assert len({client for client, _ in cluster.shards[1].applied}) == 1, "handovers create no sessions"


def test_router_accepts_the_reply_over_its_own_connection(cluster: Cluster) -> None:
    frame = cluster.send(ops.increment(cluster.key))
    call = cluster.ask(cluster.path.hand_over(None, None, is_lost=False))
    cluster.reply(cluster.path.address, frame, after_ms=50)
    cluster.run(call)
    assert (call.outcome, cluster.groups()) == (1, [])


def test_redirect_continues_at_the_new_leader(cluster: Cluster) -> None:
    cluster.set_leader(1, "n3", publish=False)
    assert cluster.short(ops.increment(cluster.key)) == 1
    assert cluster.short(ops.increment(cluster.key)) == 2
    assert [(address, group.retry) for address, group in cluster.groups()] == [("n3:1", False)]


def test_evicted_session_is_replaced(cluster: Cluster) -> None:
    floor = (1_800_000_000_000).to_bytes(6, "big")
    cluster.fault = lambda _, group: (
        Rejected(group.id, Reason.SESSION_EXPIRED, EFFECT_NONE, "evicted", floor=floor)
        if group.client[:6] <= floor
        else None
    )
    assert cluster.short(ops.increment(cluster.key)) == 1
    cluster.sent.clear()
    assert cluster.short(ops.increment(cluster.key)) == 2
    assert cluster.sent == []


def test_an_old_id_is_replaced_before_a_floor_reaches_it(cluster: Cluster) -> None:
    ids: list[bytes] = []
    cluster.fault = lambda _, group: ids.append(group.client)
    for count, pause_ms in enumerate((1, limits.CLIENT_ID_MS, 0), 1):
        assert cluster.short(ops.increment(cluster.key)) == count
        cluster.now_ms += pause_ms
    assert ids[0] == ids[1]
    assert int.from_bytes(ids[2][:6]) - int.from_bytes(ids[0][:6]) >= limits.CLIENT_ID_MS


def test_wait_ends_with_the_attempt_or_its_route(cluster: Cluster) -> None:
    cluster.send(ops.get(cluster.key))
    cluster.set_leader(2, "n3")
    cluster.run(for_ms=10)
    assert cluster.path.is_waiting(cluster.now_ms)
    assert not cluster.path.is_waiting(cluster.now_ms + ATTEMPT_MS)
    cluster.kill("n1:1")
    cluster.run(for_ms=1)
    assert not cluster.path.is_waiting(cluster.now_ms)
    assert cluster.path.begin(ops.get(cluster.key), cluster.now_ms + 100, cluster.now_ms) is None


def test_deadline_and_close_leave_the_effect_unknown(cluster: Cluster) -> None:
    cluster.send(ops.increment(cluster.key), timeout_ms=10)
    cluster.run(for_ms=10)
    late = cluster.result(cluster.path.hand_over(None, None))
    cluster.send(ops.increment(cluster.key))
    cluster.router.submit(cluster.path.hand_over(None, None), Call(), cluster.now_ms + 100, cluster.now_ms)
    [(_, closed)] = cluster.router.abandon()
    assert (type(late), late.effect, type(closed), closed.effect) == (Timeout, "unknown", Unavailable, "unknown")
    assert cluster.groups() == []
