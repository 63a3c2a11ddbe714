"""A follower behind a thin link catches up, although its shards together lack more than the leader may queue."""

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv import limits
from zkv.core.client import operations as op
from zkv.testing.links.host_links import HostLink

MIB = 1024 * 1024


@pytest.mark.slow
def test_full_queue_does_not_make_the_leader_repeat_its_appends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SEND_BUFFER_BYTES_PER_PEER_MAX", MIB)
    group = GroupCluster()
    far = min(group.cluster.nodes, key=lambda node: group.map.leader_counts[node.name])
    group.cluster.network.shape(HostLink(30, 20), far.name)
    for number in range(100):
        group.client.send_admin(op.put(b"%d" % number, bytes(MIB // 4)), 60_000, group.results.append)
        group.run_for(30)
    group.wait_until(lambda: len(group.results) == 100, 30)
    replicas = [hosted.replica for node in group.cluster.nodes for hosted in node.host.hosted.values()]
    group.wait_until(lambda: all(one.all_voters_caught_up for one in replicas if one.leader_state), 30)
    assert sum(size for (_, to), size in group.cluster.network.sent_bytes.items() if to == far.name) < 1.3 * 25 * MIB
