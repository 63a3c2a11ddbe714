"""Hash tables split and merge between slots: on request, by size, by load and for their nodes."""

from collections import Counter

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, create
from zkv import limits
from zkv.core.coordinator.schedulers.merges import CHECK_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.partitioner import HASH_SLOTS
from zkv.core.shardmap.slots import key_in_slot, slot_start, slots_of
from zkv.ids import NodeId


class HashCluster(FakeCluster):
    """A cluster with the single hash table t. Its `bytes` and `requests` are even over the slots."""

    def __init__(self, shards: int, nodes: int = 3) -> None:
        super().__init__(*(f"n{number}" for number in range(1, nodes + 1)))
        self.bytes = self.requests = 0
        self.run_until(lambda: self.serves("default"))
        self.ask(m.DropTable(1, "default"))
        self.ask(create(2, "t", shards=shards))
        self.run_until(lambda: self.serves("t") and len(self.map.tables) == 1)

    def turn(self, ms: int = 250) -> None:
        super().turn(ms)
        if self.now_ms % 2_000 < ms:
            for info in self.shards_of("t"):
                self._report_stats(self.groups[info.shard].info)

    def _report_stats(self, info: ShardDescriptor) -> None:
        leader, slots = info.leader_member(), slots_of(info)
        if leader is not None:
            middle, part = slot_start(slots[len(slots) // 2]) + b"key", len(slots) / HASH_SLOTS
            size, requests = int(self.bytes * part), int(self.requests * part)
            stats = m.ShardStats(info.shard, info.range_version, middle, size, requests, 100, middle)
            self.coordinator.receive(self.nodes[leader.node].source, m.ShardStatsReport(NodeId(leader.node), (stats,)))

    @property
    def starts(self) -> list[int]:
        return [slots_of(info).start for info in self.shards_of("t")]

    def slots_by_node(self) -> Counter[str]:
        held: Counter[str] = Counter()
        for info in self.shards_of("t"):
            held.update({voter.node: len(slots_of(info)) for voter in info.membership.voters})
        return held

    def slots_led(self) -> Counter[str]:
        led: Counter[str] = Counter()
        for info in self.shards_of("t"):
            if leader := info.leader_member():
                led[leader.node] += len(slots_of(info))
        return led

    def grow_to(self, nodes: int) -> None:
        """Add nodes, and wait until each leads and no operator is left."""
        for number in range(len(self.nodes) + 1, nodes + 1):
            self.join(f"n{number}")
        deadline_ms = self.now_ms + 200_000
        while len(self.slots_led()) < nodes or self.state.operators or self.state.splits:
            assert self.now_ms < deadline_ms, self.slots_led()
            self.turn()

    def advance(self, ms: int) -> None:
        for _ in range(ms // 500):
            self.turn(500)

    def change(self, kind: type[m.SplitTable | m.MergeTable], slot: int) -> object:
        """Split or merge at a key of this slot, and return the reply."""
        number = self.now_ms
        self.ask(kind(number, "t", key_in_slot(slot)))
        self.run_until(lambda: any(getattr(answer, "id", 0) == number for answer in self.answers))
        answer = self.answer_to(number)
        self.advance(1_000)
        return answer


def test_requested_split_and_merge_are_at_the_slot_of_the_key() -> None:
    cluster = HashCluster(shards=2)
    for slot in (500, 500, 0):
        assert isinstance(cluster.change(m.SplitTable, slot), m.AdminOk)
        assert cluster.starts == [0, 500, 32_768]
    for slot in (500, 500, 0):
        assert isinstance(cluster.change(m.MergeTable, slot), m.AdminOk)
        assert cluster.starts == [0, 32_768]


def test_merge_at_border_from_creation_is_refused() -> None:
    answer = HashCluster(shards=2).change(m.MergeTable, 32_768)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("NotPossible", EFFECT_NONE)
    assert answer.what.endswith("a hash table keeps the borders that it was created with")


@pytest.mark.rule(55)
def test_large_shards_split_between_slots_and_merge_when_empty() -> None:
    cluster = HashCluster(shards=2)
    cluster.ask(SetSettings(3, {"cold_ms": CHECK_MS}))
    cluster.bytes = 3 * limits.SPLIT_BYTES
    cluster.advance(10_000)
    assert [info.start for info in cluster.shards_of("t")] == [b"", b"\x40\0", b"\x80\0", b"\xc0\0"]
    cluster.bytes = 0
    cluster.advance(7 * CHECK_MS)
    assert cluster.starts == [0, 32_768]


def test_hot_shard_splits_until_each_node_can_lead_its_share() -> None:
    cluster = HashCluster(shards=1)
    cluster.ask(SetSettings(3, {"hot_ms": 2_000}))
    cluster.requests = 24_000
    cluster.advance(30_000)
    assert cluster.starts == list(range(0, HASH_SLOTS, HASH_SLOTS // 8))


def test_even_load_splits_no_table_with_two_shards_for_each_node() -> None:
    cluster = HashCluster(shards=0)
    cluster.ask(SetSettings(3, {"hot_ms": 2_000}))
    cluster.requests = 60_000
    cluster.advance(10_000)
    assert len(cluster.starts) == 6


@pytest.mark.rule(55)
@pytest.mark.slow
def test_joining_nodes_get_shards_and_leaders_that_no_merge_takes_back() -> None:
    cluster = HashCluster(shards=0)
    cluster.ask(SetSettings(3, {"cold_ms": 0}))
    cluster.grow_to(9)
    assert len(cluster.starts) == 24
    assert list(cluster.slots_by_node().values()) == pytest.approx([3 * HASH_SLOTS / 9] * 9, rel=0.01)
    added = {order.member for _, order in cluster.sent if isinstance(order, m.ChangeMember) and order.action == "learn"}
    assert len(added) == 6 * 8, "the shards split first, and each replica moves once"
    cluster.advance(2 * CHECK_MS)
    assert not any(command.merges for command in cluster.commands)
    answer = cluster.change(m.MergeTable, cluster.starts[1])
    assert isinstance(answer, m.AdminError)
    assert answer.what.endswith("on 9 nodes a shard has at most 3641 slots, so that each node can lead")


def test_new_table_has_shards_for_all_nodes_unless_it_asks_for_few() -> None:
    cluster = HashCluster(shards=2, nodes=4)
    cluster.ask(create(3, "usual"))
    cluster.advance(6_000)
    assert (len(cluster.starts), len(cluster.shards_of("usual"))) == (2, 12)
    assert not any(command.splits for command in cluster.commands)


def test_unequal_shards_are_placed_by_their_slots() -> None:
    cluster = HashCluster(shards=0)
    for slot in range(100, 1_000, 100):
        cluster.change(m.SplitTable, slot)
    cluster.grow_to(5)
    assert list(cluster.slots_by_node().values()) == pytest.approx([3 * HASH_SLOTS / 5] * 5, rel=0.15)


def test_leaders_of_busy_shards_are_balanced_by_requests() -> None:
    cluster = HashCluster(shards=0)
    cluster.ask(SetSettings(3, {"split_requests": 0}))
    for slot in range(100, 700, 100):
        cluster.change(m.SplitTable, slot)
    cluster.requests = 60_000
    cluster.advance(200_000)
    assert list(cluster.slots_led().values()) == pytest.approx([HASH_SLOTS / 3] * 3, rel=0.1)
    assert not any(command.operators for command in cluster.commands)


@pytest.mark.slow
def test_even_load_splits_no_table_while_each_node_leads_one_shard() -> None:
    cluster = HashCluster(shards=0)
    cluster.ask(SetSettings(3, {"hot_ms": 2_000}))
    cluster.grow_to(12)
    cluster.requests = 60_000
    cluster.advance(10_000)
    assert len(cluster.starts) == 12


def test_only_shard_of_a_node_splits_if_it_has_more_than_its_share() -> None:
    cluster = HashCluster(shards=2)
    cluster.ask(SetSettings(3, {"hot_ms": 2_000}))
    cluster.change(m.SplitTable, HASH_SLOTS // 4)
    cluster.requests = 60_000
    cluster.advance(10_000)
    assert 3 * HASH_SLOTS // 4 in cluster.starts
