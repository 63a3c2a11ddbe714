"""A fault for each kind of problem, as the processes of a fake cluster would report it."""

from collections.abc import Callable
from functools import cache
from typing import Any, NamedTuple

from msgspec import structs

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster
from tests.monitoring.clusters import NODES, answers_of, gateway, samples, state_with
from zkv.core.shard.roles import RoleKind, ShardRole
from zkv.core.shardmap.messages import NodeInfo, NodeState, with_finished
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.task_problems import TaskProblem

DAY_S = 86_400
LEADER = "c1:7400"


@cache
def _cluster(dead: frozenset[str]) -> FakeCluster:
    fake = serving_cluster(*NODES)
    for name in dead:
        fake.kill(name)
    fake.run(5_000)
    return fake


class Reports:
    """The shard map and the answers of a cluster in which only the `dead` processes have failed. The time is 0."""

    def __init__(self, *dead: str) -> None:
        fake = _cluster(frozenset(dead) & {*NODES})
        self.map = fake.map
        self.fields: dict[str, Any] = {}  # further ones of the ClusterState
        self.answers = answers_of(fake, *dead)
        self.gateways = [gateway(name, 60 * (name in dead), certificate_expiry_s=90 * DAY_S) for name in ("g1", "g2")]
        for name, status in self.answers.items():
            if status is not None:
                status.update(quotas=quota(80), backups={"full": 1}, clock=clock(name, 0), damaged_shards=[])

    def state(self) -> ClusterState:
        return state_with(self, self.answers, self.gateways, **self.fields)

    def samples(self) -> dict[str, float]:
        return samples(self, self.answers, self.gateways, **self.fields)


Change = Callable[[Reports], object]


def quota(used: int) -> dict[str, object]:
    return {"default": {"max_bytes": 100, "when_full": "refuse", "used_bytes": used}}


def clock(process: str, wall_s: float) -> dict[str, object]:
    return {"process": process, "machine": process, "wall_s": wall_s}


def says(process: str, **fields: Any) -> Change:
    return lambda reports: reports.answers[process].update(fields)


def gateway_says(**fields: Any) -> Change:
    return lambda reports: reports.gateways.append(gateway("g3", **fields))


def placed(layout: str, *, replicas: int = 3, balance: bool = True, down: str = "") -> Change:
    """`layout` has words such as `n1@east`: nodes with their zones. The first `replicas` have all shards."""

    def change(reports: Reports) -> None:
        old, status = reports.map, reports.answers["n1"]
        nodes = [
            NodeInfo(name, f"{name}:1", 1, NodeState.DOWN if name == down else NodeState.UP, zone)
            for name, _, zone in (word.partition("@") for word in layout.split())
        ]
        shards = []
        for shard in old.shards:
            voters = tuple(
                structs.replace(shard.leader_member(), node=node.node, incarnation=1, replica=shard.leader + place)
                for place, node in enumerate(nodes[:replicas])
            )
            shards.append(structs.replace(shard, membership=structs.replace(shard.membership, voters=voters)))
        tables = tuple(structs.replace(table, replicas=replicas) for table in old.tables)
        tuning = structs.replace(old.tuning, balance=balance)
        reports.map = structs.replace(old, nodes=tuple(nodes), shards=tuple(shards), tables=tables, tuning=tuning)
        reports.answers |= {node.node: None if node.node == down else status for node in nodes}

    return change


def has_role(kind: RoleKind, *, contact_s: int = 0, lag_s: int | None = 5, problem: str = "") -> Change:
    def change(reports: Reports) -> None:
        reports.map = with_finished(reports.map, 11, ShardRole(1, kind, 7))
        progress = {"point_ms": 0 if lag_s is None else -1_000 * lag_s, "every_ms": 5_000, "problem": problem}
        reports.answers[LEADER].update(progress=progress, follower_contact_ms=-1_000 * contact_s)

    return change


def _task_has(kind: Kind) -> Change:
    return lambda reports: reports.fields.update(tasks=[TaskProblem(kind, "shop", "tasks:default", "ship")])


def _mix_releases(reports: Reports) -> None:
    reports.answers[LEADER].update(uptime_s=DAY_S, version="0.4.0")
    reports.answers["c2:7400"].update(uptime_s=DAY_S)


def _send_snapshot(reports: Reports) -> None:
    reports.answers["n1"]["transfers"] = [{"shard": 1, "to": "n2", "bytes": 1, "of": 2}]
    reports.answers["n1"]["shards"]["1"]["applied"] = 20_000


def _cut_link(reports: Reports) -> None:
    reports.answers[LEADER]["nodes"][1]["unreachable_by"] = ["n1"]


class Fault(NamedTuple):
    """A fault that gives a problem of this kind. After `minutes`, `alerts` fire beside ZkvProblem.

    `series` has what changes over time: a start, and a step for each minute.
    """

    kind: Kind
    change: Change | None = None
    alerts: str = ""
    minutes: int = 6
    dead: tuple[str, ...] = ()
    series: dict[str, tuple[float, float] | None] | None = None

    def reports(self) -> Reports:
        reports = Reports(*self.dead)
        if self.change is not None:
            self.change(reports)
        return reports


_LIMIT = {"snapshots": "user ann holds 9; close them"}
_SLOW = {"reason": "disk", "node_ms": 99, "others_ms": 1, "recovery_ms": 30_000}
_SLOW_FLUSHES = {'zkv_log_flush_duration_seconds_bucket{process="n1",le="+Inf"}': (4, 110)}
_FINDINGS = {'zkv_damage_found_total{process="n1"}': (0, 1)}
FAULTS = [
    Fault(Kind.NO_LEADER, dead=("n2", "n3"), alerts="ZkvProcessDown ZkvShardsWithoutLeader ZkvTooFewCopies"),
    Fault(Kind.FEW_COPIES, dead=("n3",), alerts="ZkvProcessDown ZkvTooFewCopies"),
    Fault(Kind.NO_COORDINATOR, dead=("c2", "c3"), alerts="ZkvProcessDown ZkvNoLeadingCoordinator"),
    Fault(Kind.PROCESS_DOWN, dead=("g2",), alerts="ZkvProcessDown"),
    Fault(Kind.UNREACHABLE, _cut_link),
    Fault(Kind.DISK_FULL, says("n1", disk_full=True), "ZkvDiskFull"),
    Fault(Kind.DISK_HUNG, says("n1", flush_wait_ms=30_000)),
    Fault(Kind.DAMAGE, says("n1", damaged_shards=[1]), "ZkvDamageNotRepaired ZkvTooFewCopies", 31),
    Fault(Kind.LAG, _send_snapshot, "ZkvReplicaLags"),
    Fault(Kind.ZONE_MAJORITY, placed("n1@a n2@a n3@b n4@c")),
    Fault(Kind.MACHINE_MAJORITY, placed("n1 n1+2 n2 n3")),
    Fault(Kind.CERTIFICATE_EXPIRED, gateway_says(certificate_expiry_s=-1), "ZkvCertificateExpires"),
    Fault(Kind.CERTIFICATE_EXPIRES, gateway_says(certificate_expiry_s=13 * DAY_S), "ZkvCertificateExpires"),
    Fault(Kind.CERTIFICATE_REFUSED, gateway_says(refused_certificate="it has expired")),
    Fault(Kind.LASTING_MAJORITY, placed("n1@a n2@a n3@b n4@c", balance=False)),
    Fault(Kind.FEW_REPLICAS, placed("n1 n2 n3", replicas=2)),
    Fault(Kind.EMPTY_NODE_DOWN, placed("n1 n2 n3 n4", down="n4"), "ZkvProcessDown"),
    Fault(Kind.DISK_LOW, says("n1", disk_low=True), "ZkvDiskFillsUp", 11),
    Fault(Kind.DISK_LOW, says(LEADER, disk_free_bytes=14, disk_total_bytes=100, uptime_s=600), "ZkvDiskFillsUp", 11),
    Fault(Kind.QUOTA_LOW, says(LEADER, quotas=quota(91)), "ZkvQuotaFillsUp", 11),
    Fault(Kind.LIMIT_USED_UP, says("n1", used_up_limits=_LIMIT)),
    Fault(Kind.LIMIT_USED_UP, says(LEADER, used_up_limits=_LIMIT)),
    Fault(Kind.LIMIT_USED_UP, gateway_says(used_up_limits=_LIMIT)),
    Fault(Kind.SLOW_NODE, says(LEADER, slow_nodes={"n1": _SLOW})),
    Fault(Kind.SLOW_DISK, says("n1", uptime_s=600), "ZkvSlowDisk", 15, series=_SLOW_FLUSHES),  # one flush is long
    Fault(Kind.SHORT_ELECTION, says("n1", election_ms=600, round_trips={"n2": {"p50_ms": 400, "count": 60}})),
    Fault(Kind.WRONG_CLOCK, says("n1", clock=clock("n1", 3_600))),
    Fault(Kind.DAMAGE_FOUND, says("n1", damage_age_s=60), "ZkvDamageFound", series=_FINDINGS),
    Fault(Kind.SCRUB_OVERDUE, says("n1", scrub_overdue_s=7_200)),
    Fault(Kind.BACKUP_FAILS, says(LEADER, backups={}, backup_failed_s=-5)),
    Fault(Kind.BACKUP_FAILS, says(LEADER, backups={"full": 0, "continuous": -9}, backup_failed_s=-5)),
    Fault(Kind.BACKUP_FAILS, says(LEADER, backups={"full": -9, "continuous": 0}, backup_job_failed_s=-5)),
    Fault(Kind.BACKUP_OVERDUE, says(LEADER, backups={"full": -27 * 3_600}), "ZkvBackupTooOld"),
    Fault(Kind.BACKUP_OVERDUE, says(LEADER, backups={"continuous": -901}), "ZkvContinuousBackupStalls"),
    Fault(Kind.BACKUP_OVERDUE, says(LEADER, backups={"partial": 0}, uptime_s=27 * 3_600), "ZkvNoBackup", 27 * 60),
    Fault(Kind.STANDBY_STALLS, has_role(RoleKind.STANDBY, contact_s=61), "ZkvStandbyStalls"),
    Fault(Kind.STANDBY_STALLS, has_role(RoleKind.STANDBY, lag_s=76), "ZkvStandbyStalls"),
    Fault(Kind.STANDBY_STALLS, has_role(RoleKind.STANDBY, problem="the location is missing"), "ZkvStandbyStalls"),
    Fault(Kind.STANDBY_STALLS, has_role(RoleKind.STANDBY, lag_s=None)),
    Fault(Kind.SWITCHED, has_role(RoleKind.SWITCHED)),
    Fault(Kind.DROP_WAITS, says(LEADER, waiting_drops={"old": "shard 9 has no leader"})),
    Fault(Kind.TTL_UNSERVED, lambda reports: reports.fields.update(unserved_ttl=["shop.carts"])),
    Fault(Kind.JOBS_UNSERVED, _task_has(Kind.JOBS_UNSERVED), "ZkvJobsUnserved"),
    Fault(Kind.DEAD_LETTERS, _task_has(Kind.DEAD_LETTERS), "ZkvNewDeadLetters"),
    Fault(Kind.MIXED_RELEASES, _mix_releases, "ZkvMixedVersions", 361),
]
