"""In a simulated cluster, leaders leave a slow node, stay away, and return after its recovery. No write fails."""

import pytest

from tests.backup.simulated import Backup
from tests.core.client.large_commits import TABLE
from zkv.core.client import operations as op
from zkv.testing.links.host_links import HostLink


@pytest.mark.slow
@pytest.mark.parametrize(("flush_us", "round_trip_ms"), [(500_000, 0), (500, 200)], ids=["disk", "links"])
def test_leaders_leave_and_return(flush_us: int, round_trip_ms: int) -> None:
    site = Backup()
    shard_map = site.cluster.coordinator.core.state.map
    node = max(site.cluster.nodes, key=lambda one: shard_map.leader_counts[one.node.identity.node])

    def leaders_after(seconds: int) -> int:
        end_ms = site.now_ms() + seconds * 1_000
        while site.now_ms() < end_ms:
            site.do(op.put(b"%d" % site.now_ms(), b"v", table=TABLE))
            site.pass_s(1)
        return shard_map.leader_counts[node.node.identity.node]

    node.machine.speed.flush_us = flush_us
    site.cluster.network.shape(HostLink(round_trip_ms), node.name)
    assert not leaders_after(20)
    terms = [info.term for info in shard_map.shards.values()]
    node.machine.speed.flush_us = 500
    site.cluster.network.shape(HostLink(0), node.name)
    assert not leaders_after(25)
    assert terms == [info.term for info in shard_map.shards.values()]
    assert leaders_after(20)
