"""When a shard may continue from a damaged copy."""

from msgspec.structs import replace

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.coordinator.operators.recovery import damage_reject_reason
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap


def test_a_node_that_reports_its_damage_is_up_whatever_the_map_says() -> None:
    shard_map = ShardMap(serving_cluster("n1", "n2", "n3").map)
    info = shard_map.shards[1]
    restarted, *others = [voter.node for voter in info.membership.voters]
    shard_map.nodes[restarted] = replace(shard_map.nodes[restarted], state=NodeState.DOWN)
    assert "may still hold" in damage_reject_reason(shard_map, info, others)
    assert damage_reject_reason(shard_map, info, [restarted, *others]) == ""
