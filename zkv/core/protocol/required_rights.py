"""The right that each message needs. A message without an entry here is refused, and fails a test."""

from collections.abc import Mapping
from enum import Enum
from typing import Final

from zkv import limits
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.formats import apps
from zkv.core.message import Message
from zkv.core.protocol import access_messages as a
from zkv.core.protocol import messages as m
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.cluster_recovery import RecoverCluster, SettingsCopy, SurveyRequest
from zkv.core.protocol.coordinator_group import (
    BootstrapGroup,
    ChangeCoordinators,
    CoordinatorHello,
    RemovedFromGroup,
)
from zkv.core.protocol.drops import ClosedShards, ForceDrop
from zkv.core.protocol.frames import PeerFrame, RequestFrame, TimedRequestFrame
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.key_migration import SetKeyStep
from zkv.core.protocol.leaders import SetLeaderZone, SpeedReport
from zkv.core.protocol.load import Introduction, LoadRequest
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import CountingUseReport, KnownQuotas, QuotaRequest, SetQuota, UseReport
from zkv.core.protocol.roles import ChangeRole, ReportProgress, RoleApplied, RoleRequest
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.spreading import CutGroup, SpreadRequest
from zkv.core.protocol.staging import RenewStaging, StageTable, SwitchTables
from zkv.core.protocol.tenants import TenantUseRequest
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients
from zkv.core.shard.atomic_batch import AtomicGroup, PartGroup, keys_written
from zkv.core.shard.changefeed.messages import BeginChanges, ReadCauses, ReadChanges
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, ReadTimedChanges
from zkv.core.shard.commands import GetWithTtl, ReadGroup, ScanGroup, WriteGroup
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
from zkv.core.shard.stamped_reads import (
    StampedRead,
    StampedReserve,
    StampedScan,
)
from zkv.core.shard.ttl_scan import ScanWithTtls
from zkv.core.shard.waiting.messages import WaitForChange, WaitInLine
from zkv.core.shardmap.messages import Partitioner


class Sender(Enum):
    """What the sender must be, for messages that need no right."""

    ANY = "any client"  # also without a login
    USER = "a user"  # with any rights
    SERVER = "a coordinator or a node"  # proved by its key


MESSAGES: Final[Mapping[type[Message], Right | Sender]] = {
    m.Hello: Sender.ANY,
    Introduction: Sender.ANY,
    a.Login: Sender.ANY,
    a.UserRequest: Sender.ANY,  # the request inside needs its own right
    m.MapRequest: Sender.USER,
    m.StatsRequest: Sender.USER,
    m.ClockRequest: Sender.USER,
    QuotaRequest: Sender.USER,
    SpreadRequest: Sender.USER,
    RoleRequest: Sender.USER,
    RequireNewClients: Sender.USER,
    TenantUseRequest: Sender.USER,  # the reply is empty without the right to read the app
    RequestFrame: Sender.USER,  # each request group needs its own right
    TimedRequestFrame: Sender.USER,
    LoadRequest: Right.READ,
    m.CreateTable: Right.ADMIN,
    m.DropTable: Right.ADMIN,
    m.DropTableById: Right.ADMIN,
    StageTable: Right.ADMIN,
    RenewStaging: Right.ADMIN,
    SwitchTables: Right.ADMIN,
    m.SplitTable: Right.ADMIN,
    m.MergeTable: Right.ADMIN,
    SetQuota: Right.ADMIN,
    SetLeaderZone: Right.ADMIN,
    m.ChangeNode: Right.ADMIN,
    m.CancelOperator: Right.ADMIN,
    CutGroup: Right.ADMIN,
    SetSettings: Right.ADMIN,
    FinishUpgrade: Right.ADMIN,
    ChangeRole: Right.ADMIN,
    ReportProgress: Right.ADMIN,
    RecordBackup: Right.ADMIN,  # a reader could otherwise silence the alert
    ChangeCoordinators: Right.ADMIN,
    SurveyRequest: Right.ADMIN,
    RecoverCluster: Right.ADMIN,
    m.RecoverMap: Right.ADMIN,
    m.LossRequest: Right.ADMIN,
    m.RecoverShard: Right.ADMIN,
    ForceDrop: Right.ADMIN,  # on all tables, because it can undo writes in any of them
    m.PlanRequest: Right.ADMIN,
    MoveReplica: Right.ADMIN,
    MoveLeadership: Right.ADMIN,
    a.PolicyRequest: Right.ADMIN,
    a.LimitUser: Right.ADMIN,
    a.PutUser: Right.ADMIN,
    a.AddPassword: Right.ADMIN,
    a.RetirePassword: Right.ADMIN,
    a.RemoveUser: Right.ADMIN,
    a.ChangeGrant: Right.ADMIN,
    m.MapAnswer: Sender.SERVER,
    a.PolicyAnswer: Sender.SERVER,
    m.Register: Sender.SERVER,
    m.NodeHeartbeat: Sender.SERVER,
    m.VersionedHeartbeat: Sender.SERVER,
    m.ReplicaDeleted: Sender.SERVER,
    m.VersionedDeletion: Sender.SERVER,
    m.ShardStatsReport: Sender.SERVER,
    m.StatsWithFastWrites: Sender.SERVER,
    m.UnreachablePeers: Sender.SERVER,
    UseReport: Sender.SERVER,
    CountingUseReport: Sender.SERVER,
    CpuReport: Sender.SERVER,
    SpeedReport: Sender.SERVER,
    ClosedShards: Sender.SERVER,
    RoleApplied: Sender.SERVER,
    SettingsCopy: Sender.SERVER,
    KnownQuotas: Sender.SERVER,
    PeerFrame: Sender.SERVER,
    SetKeyStep: Sender.SERVER,
    CoordinatorHello: Sender.SERVER,
    BootstrapGroup: Sender.SERVER,
    RemovedFromGroup: Sender.SERVER,
}

GROUPS: Final[Mapping[type[Message], Right]] = {
    WriteGroup: Right.WRITE,
    AtomicGroup: Right.WRITE,  # READ if it has only conditions
    PartGroup: Right.WRITE,  # likewise
    ReadGroup: Right.READ,
    GetWithTtl: Right.READ,
    ScanGroup: Right.READ,
    CountKeys: Right.READ,
    ScanGarbage: Right.READ,
    ScanKeys: Right.READ,
    ReadKeys: Right.READ,
    StampedRead: Right.READ,
    ScanJobs: Right.READ,
    ScanWithTtls: Right.READ,
    TallyKeys: Right.READ,
    TallyPinned: Right.READ,
    StampedScan: Right.READ,
    WaitForChange: Right.READ,
    WaitInLine: Right.WRITE,  # it delays those behind it
    ReadChanges: Right.READ,
    BeginChanges: Right.READ,
    PauseWrites: Right.READ,
    PinChanges: Right.READ,
    PinChangesAndClock: Right.READ,
    ResumeWrites: Right.READ,
    SnapshotPage: Right.READ,
    ReadPinned: Right.READ,
    ScanPinned: Right.READ,
    RenewSnapshot: Right.READ,
    spares.SharePin: Right.READ,
    spares.PinSpare: Right.READ,
    spares.PageAfter: Right.READ,
    spares.ReleasePin: Right.READ,
    spares.KeepPieces: Right.READ,
    spares.PinDigest: Right.READ,
    spares.ReadDigest: Right.READ,
    ReadCauses: Right.READ,
    ReadTimedChanges: Right.READ,
    ReadSelectedChanges: Right.READ,
    ReadPiece: Right.READ,
    CachedRead: Right.READ,
    RenewLease: Right.READ,
    RenewWithHits: Right.READ,
    ReleaseGrants: Right.READ,
    Reserve: Right.READ,  # WRITE if it has keys to write
    StampedReserve: Right.READ,  # as Reserve
    CompareAgeClock: Right.READ,
    EndReservation: Right.READ,
    RenewReservation: Right.WRITE,
}

_OF_A_TABLE: Final = (m.CreateTable, m.DropTable, m.SplitTable, m.MergeTable, RenewStaging, SetLeaderZone)


def tables_of(message: Message) -> list[str]:
    """Return the tables on which the message needs its right.

    That is CLUSTER for a message about no single table, and for a forced drop.
    """
    if isinstance(message, SetQuota) and len(message.names) == 1:
        return list(message.names)
    if isinstance(message, SwitchTables):
        return list(message.tables)
    return [message.name if isinstance(message, _OF_A_TABLE) else CLUSTER]


def creates_table_of_apps(message: Message) -> bool:
    """Whether the message creates the table `documents` with its standard definition, as each app may do."""
    if not isinstance(message, m.CreateTable):
        return False
    splits, replicas = tuple([split.encode() for split in apps.SPLITS]), limits.DEFAULT_REPLICAS
    standard = m.CreateTable(message.id, message.nonce, apps.TABLE, Partitioner.RANGE, replicas, 0, splits)
    return message == standard and message.delimiter == b"/" and message.replicas_grow


def right_for(group: Group) -> Right:
    """Return the right that a request group needs on its table."""
    if isinstance(group, AtomicGroup) and not keys_written(group):
        return Right.READ
    if isinstance(group, Reserve) and group.written:
        return Right.WRITE
    return GROUPS[type(group)]
