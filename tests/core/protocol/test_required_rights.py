"""Each message and request group has a rule, and the rules decide as docs/operate/security.md says."""

import random
from collections.abc import Iterator
from typing import get_args

import pytest
from msgspec import structs

from tests.core.shard.atomic_groups import atomic_group
from zkv.core.access.rules import ALL_TABLES, AccessPolicy, AccessRules, Grant, Right, Role, User
from zkv.core.access.scram import make_verifier
from zkv.core.message import Message
from zkv.core.protocol import access_messages as a
from zkv.core.protocol import messages as m
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.client_access import ClientAccess
from zkv.core.protocol.cluster_recovery import RecoverCluster, SurveyRequest
from zkv.core.protocol.coordinator_group import ChangeCoordinators, CoordinatorInfo
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.frames import RequestFrame, TimedRequestFrame
from zkv.core.protocol.leaders import SetLeaderZone
from zkv.core.protocol.load import Introduction, LoadRequest
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import QuotaRequest, SetQuota
from zkv.core.protocol.required_rights import GROUPS, MESSAGES, Sender, right_for
from zkv.core.protocol.roles import ChangeRole, Progress, ReportProgress, RoleKind, RoleRequest
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.spreading import CutGroup, SpreadRequest
from zkv.core.protocol.staging import RenewStaging, StageTable, SwitchTables
from zkv.core.protocol.tenants import TenantUseRequest
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients
from zkv.core.shard.atomic_batch import CheckVersion, EndUpload, PartGroup, PutPiece
from zkv.core.shard.changefeed.messages import BeginChanges, ReadCauses, ReadChanges
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, ReadTimedChanges
from zkv.core.shard.commands import GetWithTtl, Put, ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.garbage_scan import ScanGarbage
from zkv.core.shard.grants.messages import CachedRead, ReleaseGrants, RenewLease, RenewWithHits
from zkv.core.shard.grants.reservations import (
    CompareAgeClock,
    EndReservation,
    RenewReservation,
    Reserve,
)
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.key_reads import ReadKeys, ScanKeys
from zkv.core.shard.key_tallies import TallyKeys, TallyPinned
from zkv.core.shard.large_values.piece_reads import ReadPiece
from zkv.core.shard.read_views import spares
from zkv.core.shard.read_views.messages import (
    PauseWrites,
    PinChanges,
    PinChangesAndClock,
    ReadPinned,
    RenewSnapshot,
    ResumeWrites,
    ScanPinned,
    SnapshotPage,
)
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedRead, StampedReserve, StampedScan
from zkv.core.shard.ttl_scan import ScanWithTtls
from zkv.core.shard.waiting.messages import WaitForChange, WaitInLine
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import NodeId, ShardId, TableId
from zkv.wire import codec

ROLES = {
    "no login": None,
    "reader": Grant(Right.READ, "orders"),
    "writer of another table": Grant(Right.WRITE, "logs"),
    "writer": Grant(Right.WRITE, "orders"),
    "table admin": Grant(Right.ADMIN, "orders"),
    "cluster admin": Grant(Right.ADMIN, ALL_TABLES),
}
NAMES = {sender: sender.replace(" ", "-") for sender in ROLES}
VERIFIER = make_verifier("secret", b"salt", 4_096)
RULES = AccessRules(
    AccessPolicy(
        1,
        b"random",
        tuple(User(NAMES[sender], (NAMES[sender],), VERIFIER) for sender, grant in ROLES.items() if grant),
        tuple(Role(NAMES[sender], (grant,)) for sender, grant in ROLES.items() if grant),
        had_users=True,
    )
)

# Which of the ROLES may send it to the table "orders" or the cluster.
EVERY = set(ROLES)
USERS = EVERY - {"no login"}
WRITERS = {"writer", "table admin", "cluster admin"}
READERS = WRITERS | {"reader"}
TABLE_ADMINS = {"table admin", "cluster admin"}
ADMINS = {"cluster admin"}

SHARD, NODE = ShardId(1), NodeId("n1")
COORDINATOR = CoordinatorInfo(NodeId("c2"), "h:1", "h:2")
REQUESTS: list[tuple[a.ClientRequest, set[str]]] = [
    (m.Hello(1, 3, 0), EVERY),
    (m.MapRequest(1), USERS),
    (m.StatsRequest(1), USERS),
    (m.ClockRequest(1), USERS),
    (SurveyRequest(1), ADMINS),
    (RecoverCluster(1, 1, 1, (), ()), ADMINS),
    (m.LossRequest(1), ADMINS),
    (LoadRequest(1), ADMINS),
    (a.LimitUser(1, "ann", 1, 1), ADMINS),
    (m.CreateTable(1, 1, "orders", Partitioner.HASH, 3, 0), TABLE_ADMINS),
    (m.DropTable(1, "orders"), TABLE_ADMINS),
    (m.DropTableById(1, "orders", 2), TABLE_ADMINS),
    (StageTable(1, 1, "zkv-load-0123abcd.orders", Partitioner.HASH, 3, 0), TABLE_ADMINS),
    (RenewStaging(1, "zkv-load-0123abcd.orders"), TABLE_ADMINS),
    (SwitchTables(1, {"zkv-load-0123abcd.orders": TableId(2)}, 0), TABLE_ADMINS),
    (SwitchTables(1, {"zkv-load-0123abcd.orders": TableId(2), "zkv-load-0123abcd.other": TableId(3)}, 0), ADMINS),
    (m.SplitTable(1, "orders", b"k"), TABLE_ADMINS),
    (CutGroup(1, "orders", b"k"), TABLE_ADMINS),
    (m.MergeTable(1, "orders", b"k"), TABLE_ADMINS),
    (SetLeaderZone(1, "orders", "a"), TABLE_ADMINS),
    (SetQuota(1, ("orders",), 5, None), TABLE_ADMINS),
    (SetQuota(1, ("orders", "logs"), 5, None), ADMINS),
    (QuotaRequest(1), USERS),
    (RoleRequest(1), USERS),
    (SpreadRequest(1), USERS),
    (FinishUpgrade(1), ADMINS),
    (RequireNewClients(1), USERS),
    (TenantUseRequest(1, "billing", b"a", b"b"), USERS),
    (m.ChangeNode(1, NODE, "drain"), ADMINS),
    (m.CancelOperator(1, 1), ADMINS),
    (RecordBackup(1, "full", 5), ADMINS),
    (ChangeRole(1, RoleKind.STANDBY, 0, 1, 1), ADMINS),
    (ReportProgress(1, Progress()), ADMINS),
    (SetSettings(1, {}), ADMINS),
    (ChangeCoordinators(1, "add", COORDINATOR), ADMINS),
    (m.RecoverMap(1, 1), ADMINS),
    (m.RecoverShard(1, SHARD, NODE), ADMINS),
    (ForceDrop(1, "orders", TableId(1)), ADMINS),
    (m.PlanRequest(1, m.ChangeNode(1, NODE, "drain")), ADMINS),
    (MoveReplica(1, SHARD, NODE, NodeId("n2")), ADMINS),
    (MoveLeadership(1, SHARD, NODE), ADMINS),
    (a.PolicyRequest(1), ADMINS),
    (a.PutUser(1, "ann", VERIFIER, (), True), ADMINS),
    (a.AddPassword(1, "ann", VERIFIER), ADMINS),
    (a.RetirePassword(1, "ann", False), ADMINS),
    (a.RemoveUser(1, "ann"), ADMINS),
    (a.ChangeGrant(1, "reader", Right.READ, "orders", True), ADMINS),
]
ID = b"0123456789abcdef"
GROUP = (1, SHARD, 1, 1_000)
BATCH = (*GROUP, ID, 1, 1, -1, False)
GROUP_REQUESTS: list[tuple[Group, set[str]]] = [
    (WriteGroup(*BATCH, (Put(b"k", b"v"),)), WRITERS),
    (atomic_group(*BATCH, (Put(b"k", b"v"),)), WRITERS),
    (atomic_group(*BATCH, (CheckVersion(b"k", 1),)), READERS),
    (PartGroup(*structs.astuple(atomic_group(*BATCH, (Put(b"k", b"v"),))), 2), WRITERS),
    (ReadGroup(*GROUP, False, (b"k",)), READERS),
    (GetWithTtl(*GROUP, False, (b"k",)), READERS),
    (ScanGroup(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (WaitInLine(*GROUP, (CheckVersion(b"k", 1),), b"k", b"me", 500), WRITERS),
    (WaitForChange(*GROUP, (CheckVersion(b"k", 1),)), READERS),
    (ReadChanges(*GROUP, b"", b"", b"", b"", 1), READERS),
    (PauseWrites(*GROUP, 1), READERS),
    (PinChanges(*GROUP, 1, 1, ()), READERS),
    (PinChangesAndClock(*GROUP, 1, 1, (), False), READERS),
    (ResumeWrites(*GROUP, 1, NODE, ()), READERS),
    (SnapshotPage(*GROUP, 1, NODE, 1), READERS),
    (RenewSnapshot(*GROUP, 1, NODE, True), READERS),
    (spares.SharePin(*GROUP, 1, NODE), READERS),
    (spares.PinDigest(*GROUP, 1, NODE, spares.PinnedState(1, 1, 1), ()), READERS),
    (ReadPinned(*GROUP, 1, NODE, (b"k",)), READERS),
    (ScanPinned(*GROUP, 1, NODE, b"", b"", 1, False), READERS),
    (spares.ReadDigest(*GROUP, 1, NODE), READERS),
    (spares.PinSpare(*GROUP, 1, NODE, spares.PinnedState(1, 1, 1), ()), READERS),
    (spares.PageAfter(*GROUP, 1, NODE, spares.PinnedState(1, 1, 1), b""), READERS),
    (spares.ReleasePin(*GROUP, 1, NODE), READERS),
    (spares.KeepPieces(*GROUP, 1, NODE), READERS),
    (CountKeys(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (ScanGarbage(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (ScanKeys(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (ReadKeys(*GROUP, False, (b"k",)), READERS),
    (BeginChanges(*GROUP, b"", b"", b"", b"", 1), READERS),
    (ReadTimedChanges(*GROUP, b"", b"", b"", b"", 1, 0, 0), READERS),
    (ReadSelectedChanges(*GROUP, b"", b"", b"", b"", 1, 0, 0, None), READERS),
    (ReadCauses(*GROUP, b"", b"", b"", b"", 1), READERS),
    (ReadPiece(*GROUP, False, (b"k",), 1, 0), READERS),
    (CachedRead(*GROUP, False, (b"k",), ID, 1), READERS),
    (RenewLease(*GROUP, ID), READERS),
    (RenewWithHits(*GROUP, ID, ()), READERS),
    (StampedRead(*GROUP, False, (b"k",), True), READERS),
    (TallyKeys(*GROUP, False, b"", b"", b"", 1, False, 1, None, False), READERS),
    (TallyPinned(*GROUP, 1, NODE, b"", b"", 1, False, 1, None), READERS),
    (ScanWithTtls(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (ScanJobs(*GROUP, False, b"", b"", b"", 1, False), READERS),
    (StampedScan(*GROUP, False, b"", b"", b"", 1, False, True), READERS),
    (StampedReserve(*GROUP, 1, 0, (b"k",), (), (), (b"l",)), READERS),
    (StampedReserve(*GROUP, 1, 0, (b"k",), (b"k",), (), ()), WRITERS),
    (Reserve(*GROUP, 1, 0, (b"k",), (), ()), READERS),
    (Reserve(*GROUP, 1, 0, (b"k",), (b"k",), ()), WRITERS),
    (EndReservation(*GROUP, 1), READERS),
    (CompareAgeClock(*GROUP, 1, 1), READERS),
    (RenewReservation(*GROUP, 1), WRITERS),
    (ReleaseGrants(*GROUP, ID, 1, ()), READERS),
    (atomic_group(*GROUP, bytes(16), 1, 1, -1, False, (PutPiece(b"k", 1, 0, b"v"),)), WRITERS),
    (atomic_group(*GROUP, bytes(16), 1, 1, -1, False, (EndUpload(b"k", 1),)), WRITERS),
]


def members_of(union: object) -> Iterator[type[Message]]:
    """The messages of a union, also of nested ones."""
    if isinstance(union, type):
        yield union
    for part in get_args(union):
        yield from members_of(part)


def test_each_message_has_a_rule_and_a_case_here() -> None:
    received = {*members_of(codec.ToNode), *members_of(codec.ToCoordinator), codec.ToProcess}
    assert received == set(MESSAGES)
    from_clients = {kind for kind in MESSAGES if MESSAGES[kind] is not Sender.SERVER}
    assert from_clients - {a.Login, Introduction, a.UserRequest, RequestFrame, TimedRequestFrame} == {
        type(request) for request, _ in REQUESTS
    }
    assert set(members_of(Group)) == set(GROUPS) == {type(group) for group, _ in GROUP_REQUESTS}


@pytest.mark.parametrize("sender", ROLES)
@pytest.mark.parametrize(("request_", "allowed"), REQUESTS, ids=lambda case: type(case).__name__)
def test_a_request_needs_its_right(request_: a.ClientRequest, allowed: set[str], sender: str) -> None:
    access = ClientAccess(random.Random(1), lambda: 0.0)
    access.adopt(RULES.policy)
    token = RULES.token(NAMES[sender]) if ROLES[sender] else b""
    replies = access.refusals(b"client", a.UserRequest(token, request_))
    assert [type(reply) for reply in replies] == ([] if sender in allowed else [m.AdminError])
    if replies and sender != "no login":
        verb = "read all tables" if isinstance(request_, LoadRequest) else "administer"
        assert f"user {NAMES[sender]} has no right to {verb}" in str(replies)


@pytest.mark.parametrize("sender", ROLES)
@pytest.mark.parametrize(("group", "allowed"), GROUP_REQUESTS, ids=lambda case: type(case).__name__)
def test_a_request_group_needs_its_right(group: Group, allowed: set[str], sender: str) -> None:
    assert RULES.permits(NAMES[sender], right_for(group), "orders") == (sender in allowed)
