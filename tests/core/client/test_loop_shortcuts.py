"""The lone requests of an event loop share the connections of the router."""

from tests.core.client.fake_cluster import FakeCluster
from zkv.core.client import operations as ops
from zkv.core.client.loop_shortcuts import CALLS_MAX, LoopShortcuts, mark_reads
from zkv.core.client.request import KeyRequest


def test_lone_write_does_not_overtake_one_that_waits_for_its_frame() -> None:
    cluster = FakeCluster()
    cluster.result(ops.get("k"))
    cluster.run(for_ms=100)
    calls, now_ms = LoopShortcuts(cluster.router), cluster.now_ms

    def is_short(request: KeyRequest[object]) -> bool:
        return calls.begin(request, object(), cluster.now_ms + 5_000, cluster.now_ms, 8) is not None

    cluster.ask(ops.put("k", "1"))
    cluster._turn()
    held = cluster.ask(ops.put("k", "2"))
    assert cluster.router.take_messages(now_ms) == []
    assert is_short(ops.get("k"))
    assert not is_short(ops.put("k", "3"))
    cluster.run(held)
    assert is_short(ops.put("k", "3"))


def test_reads_of_a_step_begin_in_their_order_or_not_at_all() -> None:
    cluster = FakeCluster()
    keys, distant = cluster.keys_in(1, 3), cluster.key_in(2)
    cluster.result(ops.mget([*keys, distant]))
    cluster.run(for_ms=100)
    calls, now_ms = LoopShortcuts(cluster.router), cluster.now_ms

    def sent_keys(*requests: KeyRequest[object]) -> list[bytes]:
        mark_reads(requests)
        frame = calls.begin_reads([(one, object(), now_ms + 5_000, now_ms) for one in requests], now_ms)
        assert [bool(one.deadline_ms) for one in requests] == [frame is not None] * len(requests)
        return [] if frame is None else [group.keys[0] for group in frame.groups]

    assert not sent_keys(ops.get(keys[0]), ops.get(distant))
    assert not sent_keys(ops.get(keys[0]), ops.get("k", table="unknown"))
    assert not sent_keys(ops.get(keys[0]), ops.put(keys[1], "v"))
    assert not sent_keys(*[ops.get(keys[0]) for _ in range(CALLS_MAX + 1)])
    assert sent_keys(*map(ops.get, keys)) == keys
    calls.hand_over(now_ms)
    cluster.ask(ops.put(keys[0], "queued"))
    assert not sent_keys(*map(ops.get, keys))


def test_reads_of_a_step_in_the_router_do_not_pause_the_shortcuts() -> None:
    calls, reads = LoopShortcuts(FakeCluster().router), [ops.get("a"), ops.get("b")]
    mark_reads(reads)
    calls.note_submitted([(one, one, 5_000, 0) for one in reads], 0)
    calls.router_finished([(one, None) for one in reads], 0)
    assert calls.batching_until_ms == 0
    calls.router_finished([(object(), None), (object(), None)], 0)
    assert calls.batching_until_ms > 0
