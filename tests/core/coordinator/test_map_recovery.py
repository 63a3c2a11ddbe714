"""A coordinator without a map recovers it from registered nodes, or founds a cluster."""

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, serving_cluster
from tests.core.coordinator.lost_map import lose_map
from zkv.core.coordinator.schedulers.hash_borders import HashBorders
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.split import Split
from zkv.ids import ReplicaId, ShardId, TableId


def test_lost_map_is_recovered_with_higher_ids() -> None:
    cluster = serving_cluster()
    before = cluster.map
    lose_map(cluster)
    cluster.run_until(lambda: cluster.map.version > 0)
    after = cluster.map
    assert (after.cluster, after.tables) == (before.cluster, before.tables)
    assert [info.shard for info in after.shards] == [info.shard for info in before.shards]
    assert after.incarnation != before.incarnation
    cluster.ask(create(7, "later"))
    cluster.run_until(lambda: cluster.serves("later"))
    new = cluster.shards_of("later")
    ids = [info.shard for info in new] + [voter.replica for info in new for voter in info.membership.voters]
    assert min(ids) >= 2**32
    assert after.version >= before.version + 2**32
    assert all(node.refused == "" for node in cluster.nodes.values())
    cluster.run(5_000)
    assert [node.tombstones for node in cluster.nodes.values()] == [set(), set(), set()], "no replica is deleted"


def test_small_hash_table_is_not_split_for_the_nodes_after_a_recovery() -> None:
    cluster = serving_cluster()
    cluster.ask(create(7, "small", shards=1))
    cluster.run_until(lambda: cluster.serves("small"))
    lose_map(cluster)
    cluster.run_until(lambda: cluster.map.version > 0)
    tables = {table.name: TableId(table.table) for table in cluster.map.tables}
    assert {name: HashBorders.of(cluster.state, table, 3).created for name, table in tables.items()} == {
        "default": 6,
        "small": 1,
    }


def test_request_for_lost_map_gets_no_reply() -> None:
    cluster = serving_cluster()
    lose_map(cluster)
    cluster.coordinator.outbox()
    cluster.coordinator.receive(cluster.nodes["n1"].source, m.MapRequest(0))
    assert cluster.coordinator.outbox() == [], "a node would not know the reply to a client"


def test_missing_node_delays_recovery_until_operator_decides() -> None:
    cluster = serving_cluster()
    name = cluster.map.cluster
    cluster.kill("n3")
    lose_map(cluster)
    cluster.run(10_000)
    assert cluster.map.version == 0
    assert any("node n3 (n3:1) has not registered" in event for event in cluster.events)
    cluster.ask(m.RecoverMap(5, name))
    cluster.run_until(lambda: cluster.map.version > 0)
    assert isinstance(cluster.answer_to(5), m.AdminOk)
    cluster.restart("n3")
    cluster.run_until(lambda: cluster.nodes["n3"].registered)
    assert {info.node for info in cluster.map.nodes} == {"n1", "n2", "n3"}


def test_node_with_lost_disk_does_not_delay_recovery() -> None:
    cluster = serving_cluster()
    incarnation = cluster.nodes["n3"].incarnation
    cluster.kill("n3")
    lose_map(cluster)
    cluster.wipe("n3")
    cluster.run_until(lambda: cluster.map.version > 0)
    cluster.run_until(lambda: cluster.nodes["n3"].registered)
    (info,) = (info for info in cluster.map.nodes if info.node == "n3")
    assert info.incarnation == cluster.nodes["n3"].incarnation != incarnation


def test_new_nodes_alone_get_new_cluster_after_search() -> None:
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.coordinator.search.is_over = False
    cluster.run(2_500)
    assert cluster.map.version == 0
    cluster.run_until(lambda: cluster.serves("default"))
    assert cluster.map.version < 2**32


def test_no_cluster_begins_with_fewer_new_nodes_than_expected() -> None:
    """The missing node may have the data of a cluster whose other directories are lost."""
    cluster = FakeCluster("n1", "n2")
    search = cluster.coordinator.search
    search.is_over, search.expected_nodes = False, 3
    cluster.run(10_000)
    assert cluster.map.version == 0
    search.expected_nodes = 2
    cluster.run_until(lambda: cluster.map.version > 0)


def test_silence_of_a_node_with_data_founds_no_cluster() -> None:
    """The node has registered once, so there is a cluster. Then it is paused, and only an empty node registers."""
    cluster = serving_cluster()
    name = cluster.map.cluster
    lose_map(cluster)
    cluster.wipe("n2")
    cluster.wipe("n3")
    cluster.run(1_000)
    cluster.kill("n1")
    cluster.run(10_000)
    assert cluster.map.version == 0
    assert any(f"node n1 has data of cluster {name:x}" in event for event in cluster.events)
    cluster.wipe("n1")
    cluster.run_until(lambda: cluster.map.version > 0)
    assert cluster.map.cluster != name


def test_split_without_plan_is_completed_after_recovery() -> None:
    """The entry was in the shard's log when the coordinator lost its plan."""
    cluster = serving_cluster()
    cluster.ask(create(3, "sorted", partitioner=RANGE))
    cluster.run_until(lambda: cluster.serves("sorted"))
    (parent,) = cluster.shards_of("sorted")
    lose_map(cluster)
    cluster.run_until(lambda: cluster.map.version > 0 and cluster.serves("sorted"))
    voters = parent.membership.voters
    members = tuple(
        Member(ReplicaId(900 + number), voter.node, voter.incarnation) for number, voter in enumerate(voters)
    )
    group = cluster.groups[parent.shard].info
    entry = Split(b"m", group.range_version, group.membership.version, ShardId(99), Membership(1, members))
    cluster.split_group(m.SplitShard(parent.shard, entry))
    cluster.run_until(lambda: len(cluster.shards_of("sorted")) == 2)
    assert [info.start for info in cluster.shards_of("sorted")] == [b"", b"m"]
    cluster.run(3_000)
    assert all(99 in node.replicas.values() for node in cluster.nodes.values()), (
        "the new shard is not taken for a leftover"
    )
