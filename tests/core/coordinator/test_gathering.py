"""Leaders gather on one node of a machine while its nodes compete for cores, and do not oscillate."""

from collections import Counter
from itertools import pairwise

import msgspec
import pytest
from msgspec.structs import replace

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create
from zkv import limits
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.descriptor import leader_of
from zkv.core.shardmap.shard_map import ShardMap
from zkv.gateway.dashboard.overview_stream import picture_of
from zkv.ids import NodeId
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.process_status import CoordinatorStatus

BUSY = CpuReport(NodeId(""), machine=1, cores=2.0, free=0.1, used=0.4, waiting=0.2, requests=3_000)
IDLE = replace(BUSY, free=2.0, used=0.0, waiting=0.0, requests=0)
STEP_MS = 250


class Machines(FakeCluster):
    """Nodes that send a CPU report in each turn, changed by `differences`, and the statistics of hot shards."""

    def __init__(self, nodes: int = 3) -> None:
        super().__init__(*(f"n{number}" for number in range(1, nodes + 1)))
        self.differences: dict[str, dict[str, int]] = {}
        self.shard_requests = 0
        self.run_until(lambda: self.serves("default"))
        self.load(IDLE, 25_000)

    def load(self, report: CpuReport, ms: int) -> None:
        for _ in range(ms // STEP_MS):
            for node in [node for node in self.nodes.values() if node.alive]:
                name = NodeId(node.name)
                self.coordinator.receive(node.source, replace(report, node=name, **self.differences.get(name, {})))
                led = [info for info in self.map.shards if leader_of(info) == name] if self.shard_requests else []
                load = (1_000, self.shard_requests, 100)
                sizes = [m.ShardStats(one.shard, one.range_version, b"", *load, one.start + b"m") for one in led]
                self.coordinator.receive(node.source, m.ShardStatsReport(name, tuple(sizes)))
            self.turn(STEP_MS)

    def leaders(self) -> Counter[str]:
        return Counter(leader_of(info) for info in self.map.shards)

    def transfers(self) -> int:
        return sum(isinstance(message, m.TransferLeader) for _, message in self.sent)

    def gather(self) -> str:
        self.load(BUSY, 3_000)
        (home,) = self.leaders()
        return home


@pytest.mark.rule(59)
@pytest.mark.parametrize(
    "report",
    [BUSY, replace(BUSY, free=0.9, used=0.15, waiting=0.0, requests=300), replace(BUSY, cores=64.0, free=0.0)],
    ids=["no free core", "one caller on two cores", "other programs use a large machine"],
)
def test_leaders_gather_within_three_seconds_with_one_transfer_each(report: CpuReport) -> None:
    cluster = Machines()
    before, led = cluster.transfers(), max(cluster.leaders().values())
    cluster.ask(create(1, "new", shards=1))  # the balancer waits after that, and gathering does not
    cluster.load(report, 3_000)
    assert list(cluster.leaders().values()) == [13]
    cluster.load(report, 40_000)
    assert cluster.transfers() - before <= 13 - led


@pytest.mark.parametrize(
    ("report", "is_separate"),
    [
        (BUSY, True),
        (replace(BUSY, cores=8.0, free=4.0), False),
        (replace(BUSY, cores=4.0, used=1.1), False),
        (replace(BUSY, requests=10), False),
        (replace(BUSY, used=0.02, waiting=0.0), False),
    ],
    ids=["separate machines", "free cores", "more than one node can do", "few requests", "little CPU time"],
)
def test_leaders_stay_spread(report: CpuReport, *, is_separate: bool) -> None:
    cluster = Machines()
    cluster.differences = {name: {"machine": number} for number, name in enumerate(cluster.nodes) if is_separate}
    before = cluster.transfers()
    cluster.load(report, 10_000)
    assert (len(cluster.leaders()), cluster.transfers()) == (3, before)


@pytest.mark.rule(59)
def test_one_burst_gathers_nothing_and_several_add_up() -> None:
    cluster, spread = Machines(), []
    for _ in range(6):
        cluster.load(BUSY, 750)
        cluster.load(IDLE, 750)
        spread.append(len(cluster.leaders()))
    assert (spread[0], spread[-1]) == (3, 1)


def test_leaders_stay_through_a_pause_and_spread_at_rest() -> None:
    cluster = Machines()
    home = cluster.gather()
    cluster.load(IDLE, limits.GATHER_HOLD_MS - 2_000)
    assert cluster.leaders() == {home: 12}
    cluster.load(IDLE, 15_000)
    assert sorted(cluster.leaders().values()) in ([4, 4, 4], [3, 4, 5])
    assert cluster.events[-1] == f"leaders no longer gather on {home}"


def test_gathering_that_frees_cores_lasts_twice_as_long_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GATHER_HOLD_MS", 4_000)
    cluster, states = Machines(), []
    for _ in range(160):
        states.append(bool(cluster.coordinator.gathering.homes))
        cluster.load(replace(BUSY, cores=4.0, free=2.5 if states[-1] else 0.0), STEP_MS)
    changes = [step * STEP_MS for step, (old, new) in enumerate(pairwise(states)) if old != new]
    assert [end - start for start, end in zip(changes[::2], changes[1::2], strict=False)] == [4_000, 8_000, 16_000]


def test_hot_shards_neither_split_nor_move_until_it_is_turned_off() -> None:
    cluster = Machines()
    cluster.ask(create(1, "ordered", partitioner=RANGE))
    cluster.ask(SetSettings(2, {"split_requests": 1_000, "hot_ms": 5_000}))
    cluster.load(IDLE, 1_000)
    home = cluster.gather()
    before, cluster.shard_requests = cluster.transfers(), 5_000
    cluster.ask(m.DropTable(3, "default"))
    cluster.load(BUSY, 45_000)
    assert (cluster.leaders(), cluster.transfers()) == ({home: 1}, before)
    cluster.ask(SetSettings(4, {"gathers": 0}))
    assert isinstance(cluster.answer_to(4), m.AdminOk)
    assert not CoordinatorState.load(cluster.rows).chosen["gathers"]
    cluster.load(BUSY, 20_000)
    assert len(cluster.shards_of("ordered")) > 1


@pytest.mark.parametrize("requests", [0, 500], ids=["by count", "by requests"])
@pytest.mark.slow
def test_home_shares_its_leaders_with_another_machine(requests: int) -> None:
    cluster = Machines(4)
    cluster.differences, cluster.shard_requests = {"n4": {"machine": 2}}, requests
    cluster.load(BUSY, 60_000)
    (home,), before = cluster.coordinator.gathering.homes, cluster.transfers()
    with_home = [info for info in cluster.map.shards if any(one.node == home for one in info.membership.voters)]
    assert {leader_of(info) for info in with_home} == {home, "n4"}
    assert abs(cluster.leaders()[home] - cluster.leaders()["n4"]) <= 2
    cluster.load(BUSY, 130_000)
    assert cluster.transfers() == before


@pytest.mark.rule(59)
def test_no_leader_returns_to_a_home_that_stops() -> None:
    cluster = Machines()
    home = cluster.gather()
    before = cluster.transfers()
    cluster.kill(home)
    cluster.load(BUSY, 5_000)
    assert cluster.transfers() == before
    cluster.restart(home)
    cluster.load(BUSY, 5_000)
    assert cluster.gather() != home


def test_home_with_a_full_disk_is_replaced() -> None:
    cluster = Machines()
    home = cluster.gather()
    cluster.differences = {home: {"can_lead": False}}
    cluster.load(BUSY, 2_000)
    assert cluster.gather() != home


def test_failed_transfers_are_repeated_ever_more_rarely() -> None:
    cluster = Machines()
    before, away = cluster.transfers(), 12 - max(cluster.leaders().values())
    cluster.on_order = lambda _, order: not isinstance(order, m.TransferLeader)
    cluster.load(BUSY, 60_000)
    assert cluster.transfers() - before == 5 * away


def test_new_coordinator_keeps_the_home_and_an_administrator_can_choose_a_leader() -> None:
    cluster = Machines()
    home = cluster.gather()
    cluster.start_coordinator()
    cluster.load(BUSY, 15_000)
    assert cluster.leaders() == {home: 12}
    other = next(name for name in cluster.nodes if name != home)
    cluster.ask(m.MoveLeadership(1, cluster.map.shards[0].shard, NodeId(other)))
    cluster.load(BUSY, 10_000)
    assert cluster.leaders() == {home: 11, other: 1}


def test_explain_and_console_give_the_reason() -> None:
    cluster = Machines()
    home = cluster.gather()
    cluster.ask(m.StatsRequest(1))
    answer = cluster.answers.pop()
    assert isinstance(answer, m.StatusAnswer)
    status = msgspec.msgpack.decode(answer.metrics, type=CoordinatorStatus)
    state = ClusterState(ShardMap(cluster.map), {}, ["coordinator"], [], status, {})
    explain = Explanations(state)
    reason = f"gather on {home}, because the nodes compete for the cores of their machine (3 nodes had 1.3 cores for 9,"
    assert [reason in line for line in picture_of(state).summary["gathered"]] == [True]
    assert reason in "\n".join(explain.node("n2"))
    assert reason in "\n".join(explain.shard(cluster.map.shards[0].shard))
