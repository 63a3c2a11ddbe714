"""Leaders avoid slow nodes and prefer the zone of their table, and do not oscillate."""

from collections import Counter

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, create
from zkv.core.coordinator.nodes.speeds import RECOVERY_MS, NodeSpeeds
from zkv.core.coordinator.schedulers.leader_preferences import LeaderPreferences
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.leaders import SPEED_REPORT_MS, SetLeaderZone, SpeedReport
from zkv.core.shard.descriptor import leader_of
from zkv.core.slow_nodes import NodeSpeed
from zkv.ids import NodeId, TableId

NODES = A, B, C = NodeId("a"), NodeId("b"), NodeId("c")
FAST, SLOW, UNKNOWN = NodeSpeed(0.5, 1.0, 1.0), NodeSpeed(0.5, 500.0, 1.0), NodeSpeed(None, None, None)


def verdicts(own: list[NodeSpeed], others: NodeSpeed = FAST) -> list[bool]:
    speeds, found = NodeSpeeds(), []
    for number, speed in enumerate(own):
        for node in NODES:
            speeds.record(SpeedReport(node, *(speed if node == C else others)), number * SPEED_REPORT_MS)
        found.append(bool(speeds.statistics()))
    return found


@pytest.mark.parametrize(
    ("own", "others"),
    [
        pytest.param([SLOW], SLOW, id="all are slow"),
        pytest.param([SLOW], UNKNOWN, id="no comparison"),
        pytest.param([NodeSpeed(80.0, 200.0, 160.0)], FAST, id="busy machine"),
        pytest.param([NodeSpeed(0.5, 30.0, 30.0)], FAST, id="small difference"),
        pytest.param([SLOW, SLOW, SLOW, FAST], FAST, id="short stalls"),
    ],
)
def test_no_false_alarm(own: list[NodeSpeed], others: NodeSpeed) -> None:
    assert not any(verdicts(own * 20, others))


@pytest.mark.parametrize("later", [[UNKNOWN], [NodeSpeed(0.5, 40.0, 1.0)], [FAST] * 10 + [SLOW]])
def test_node_stays_slow_until_it_is_clearly_fast(later: list[NodeSpeed]) -> None:
    assert all(verdicts([SLOW] * 4 + later * 30)[3:])


def test_each_relapse_doubles_the_recovery() -> None:
    found = verdicts(([SLOW] * 4 + [FAST] * 96) * 3)
    waits_ms = [sum(found[start + 4 : start + 100]) * SPEED_REPORT_MS for start in (0, 100, 200)]
    assert waits_ms == [RECOVERY_MS, 2 * RECOVERY_MS, 4 * RECOVERY_MS]


def test_order_of_the_reasons() -> None:
    table, only_a = TableId(1), frozenset([A])
    zone, homes = {table: frozenset([B, C])}, {B: frozenset([A, C])}
    assert LeaderPreferences(only_a, zone).barred(table, NODES) == {A}
    assert LeaderPreferences(outside_zone=zone, slow_links=only_a, homes=homes).barred(table, NODES) == {B, C}
    assert not LeaderPreferences(only_a).barred(table, [A])


class Zones(FakeCluster):
    """Node a is in zone east, and the others in zone west."""

    def __init__(self) -> None:
        super().__init__()
        for name in NODES:
            self.join(name, zone="east" if name == A else "west")
        self.run_until(lambda: self.serves("default"))

    def pass_s(self, seconds: int) -> None:
        for _ in range(4 * seconds):
            self.turn(250)

    def leaders(self, table: str = "default") -> Counter[str]:
        return Counter(map(leader_of, self.shards_of(table)))

    def error_of(self, request: SetLeaderZone | m.CreateTable | m.DropTable) -> str:
        self.ask(request)
        self.run_until(lambda: self.answer_to(request.id) is not None)
        return getattr(self.answer_to(request.id), "error", "")


def test_leaders_spread_within_the_zone_and_stay_until_it_is_removed() -> None:
    cluster = Zones()
    assert not cluster.error_of(SetLeaderZone(1, "default", "west"))
    cluster.pass_s(15)
    assert cluster.leaders() == {B: 6, C: 6}
    cluster.sent.clear()
    cluster.start_coordinator()
    cluster.pass_s(60)
    assert not any(cluster.orders_to(name, m.TransferLeader) for name in NODES)
    assert not cluster.error_of(SetLeaderZone(2, "default", ""))
    cluster.pass_s(15)
    assert A in cluster.leaders()
    assert CoordinatorState.load(cluster.rows).leader_zones == cluster.state.leader_zones


def test_zone_applies_to_the_next_table_of_the_name() -> None:
    cluster = Zones()
    assert not cluster.error_of(SetLeaderZone(1, "default", "east"))
    assert not cluster.error_of(m.DropTable(2, "default"))
    assert not cluster.error_of(create(3, "default"))
    cluster.pass_s(15)
    assert set(cluster.leaders()) == {A}


def test_refused_zones_are_not_stored() -> None:
    cluster = Zones()
    assert cluster.error_of(SetLeaderZone(1, "absent", "east")) == "NoSuchTable"
    assert cluster.error_of(SetLeaderZone(2, "default", "north")) == "NotPossible"
    assert cluster.state.leader_zones is None


def test_leaders_gather_on_another_node_if_the_home_is_slow() -> None:
    cluster = Zones()

    def home_without(slow: str) -> str:
        for _ in range(48):
            for name in NODES:
                source = cluster.nodes[name].source
                cluster.coordinator.receive(source, CpuReport(name, 1, 2.0, 0.1, 0.4, 0.2, 3_000))
                cluster.coordinator.receive(source, SpeedReport(name, *(SLOW if name == slow else FAST)))
            cluster.turn(250)
        (home,) = cluster.leaders()
        return home

    first = home_without("")
    assert home_without(first) != first


def test_node_of_the_zone_gets_no_leaders_while_it_gives_them_away() -> None:
    cluster = Zones()
    cluster.pass_s(15)
    before = cluster.leaders()
    cluster.coordinator.receive(cluster.nodes[A].source, CpuReport(A, 1, 2.0, 2.0, 0.0, 0.0, 0, can_lead=False))
    assert not cluster.error_of(SetLeaderZone(1, "default", "east"))
    cluster.pass_s(3)
    assert cluster.leaders() == before
