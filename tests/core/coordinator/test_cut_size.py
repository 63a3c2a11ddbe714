"""The size from which the coordinator reports a key group as too large for its shard."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.client import admin
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.spreading import SpreadAnswer, SpreadRequest


@pytest.mark.parametrize(
    ("table", "mib", "setting_mib", "is_too_fast", "is_cut"),
    [
        ("documents", 4_000, None, False, False),
        ("documents", 4_200, None, False, True),
        ("documents", 4_200, 0, True, False),
        ("documents", 200, 100, False, True),
        ("documents", 200, None, True, True),
        ("documents", 50, None, True, False),
        ("redis-0", 70, None, False, True),
    ],
)
def test_bucket_stays_whole_while_its_shard_can_be_copied(
    table: str, mib: int, setting_mib: int | None, is_too_fast: bool, is_cut: bool
) -> None:
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.run_until(lambda: cluster.serves("default"))
    command = admin.create_table(table, 1, partitioner="range", delimiter="/").command
    assert isinstance(command, m.CreateTable)
    cluster.ask(command)
    cluster.run_until(lambda: cluster.serves(table))
    if setting_mib is not None:
        cluster.ask(SetSettings(2, {"split_bytes": setting_mib << 20}))
    [info] = cluster.shards_of(table)
    leader = info.leader_member()
    assert leader is not None
    stats = m.ShardStats(info.shard, info.range_version, b"", mib << 20, 0)
    report = m.StatsWithFastWrites(leader.node, (stats,), (info.shard,) if is_too_fast else ())
    cluster.coordinator.receive(cluster.nodes[leader.node].source, report)
    cluster.ask(SpreadRequest(3, table))
    answer = cluster.answer_to(3)
    assert isinstance(answer, SpreadAnswer)
    assert [size.oversized_group for size in answer.shards] == [is_cut]
