"""The lone requests of an event loop share the connections of the router."""

from tests.core.client.fake_cluster import FakeCluster
from zkv.core.client import operations as ops
from zkv.core.client.loop_shortcuts import LoopShortcuts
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
