"""A node is lost during a point. The next point must come before the backup has a gap, not after the timeout."""

import pytest

from tests.backup.simulated import Backup, put
from zkv.backup.points.recording import record_point
from zkv.core.client.transactions.shard_calls import ShardCall, ShardCalls
from zkv.core.shard.read_views.messages import ResumeWrites, SnapshotPage
from zkv.errors import SnapshotGone, Unavailable
from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.processes.operation import SimOperation

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]


@pytest.mark.parametrize(
    ("unanswered", "returns"), [(ResumeWrites, False), (SnapshotPage, False), (SnapshotPage, True)]
)
def test_point_does_not_wait_for_a_lost_node(unanswered: type, returns: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """One slow greeting, as of a node that starts, makes the client allow for pages as on a distant link."""
    monkeypatch.setattr(ShardCalls, "pages_ms", lambda calls: 33_000)
    site, start, asked = Backup(), ShardCalls.start, []

    def noting(calls: ShardCalls, call: ShardCall, now_ms: int) -> None:
        if isinstance(call.make(1, 1), unanswered):
            asked.append(call.node)
        start(calls, call, now_ms)

    site.point()
    site.do(put("a"))
    monkeypatch.setattr(ShardCalls, "start", noting)
    began_ms = site.now_ms()
    operation = SimOperation(site.world, site.other, record_point(site.recorder, site.last), lambda: 30_000)
    site.until(lambda: bool(asked))
    (lost := next(node for node in site.cluster.nodes if node.name == asked[0])).kill()
    if returns:
        site.world.after(500 * MS, lost.start)
    try:
        site.until(lambda: not operation.is_running)
        point = operation.result
    except Unavailable, SnapshotGone:
        point = site.point()
    assert site.now_ms() - began_ms < 3_000
    assert site.values(point) == {b"a": b"v"}
