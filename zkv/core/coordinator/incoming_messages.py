"""The messages that nodes and clients send to a coordinator."""

from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import Login, PolicyAnswer, PolicyChange, PolicyRequest, UserRequest
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.cluster_recovery import RecoverCluster, SettingsCopy
from zkv.core.protocol.coordinator_group import ChangeCoordinators
from zkv.core.protocol.drops import ClosedShards, ForceDrop
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.leaders import SetLeaderZone, SpeedReport
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import KnownQuotas, QuotaRequest, SetQuota, UseReport
from zkv.core.protocol.roles import RoleApplied, RoleMessage, RoleRequest
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.spreading import SpreadRequest
from zkv.core.protocol.staging import RenewStaging, SwitchTables
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients

TableMessage = m.CreateTable | m.DropTable | m.SplitTable | m.MergeTable
ChangeMessage = (
    m.ChangeNode
    | m.CancelOperator
    | ChangeCoordinators
    | SetLeaderZone
    | SetSettings
    | RecordBackup
    | FinishUpgrade
    | RenewStaging
    | SwitchTables
    | RoleMessage
)
PendingMessage = TableMessage | ForceDrop | ChangeMessage | PolicyChange | MoveReplica | MoveLeadership | SetQuota
AdminMessage = PendingMessage | m.PlanRequest | m.RecoverShard
NodeStatistics = m.ShardStatsReport | m.UnreachablePeers | UseReport | CpuReport | SpeedReport
_Done = m.ReplicaDeleted | ClosedShards | RoleApplied
NodeMessage = m.Register | m.NodeHeartbeat | _Done | SettingsCopy | NodeStatistics
RecoveryMessage = m.MapAnswer | m.RecoverMap | PolicyAnswer | KnownQuotas
_Recover = m.RecoverMap | RecoverCluster
_Question = QuotaRequest | SpreadRequest | RequireNewClients | RoleRequest
ClientMessage = m.Hello | m.MapRequest | m.StatsRequest | _Recover | _Question | AdminMessage
AccessMessage = Login | UserRequest | PolicyRequest
AdmittedMessage = ClientMessage | NodeMessage | RecoveryMessage  # `CoordinatorAccess` handles the others
IncomingMessage = AdmittedMessage | AccessMessage  # without the traffic between coordinators
