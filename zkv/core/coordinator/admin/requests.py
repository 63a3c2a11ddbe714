"""All administrative requests that wait for the committed state, by kind."""

from collections.abc import Callable
from typing import Any

from zkv.core.coordinator.admin.backups import BackupRequests
from zkv.core.coordinator.admin.cluster_protocol import ClusterProtocol
from zkv.core.coordinator.admin.coordinators import CoordinatorRequests
from zkv.core.coordinator.admin.drops import DropRequests
from zkv.core.coordinator.admin.first_versions import FirstVersions
from zkv.core.coordinator.admin.leader_zones import LeaderZoneRequests
from zkv.core.coordinator.admin.merges import MergeRequests
from zkv.core.coordinator.admin.moves import MoveRequests
from zkv.core.coordinator.admin.nodes import NodeRequests
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequests
from zkv.core.coordinator.admin.quotas import QuotaRequests
from zkv.core.coordinator.admin.roles import RoleRequests, role_refusal
from zkv.core.coordinator.admin.settings import SettingRequests
from zkv.core.coordinator.admin.splits import SplitRequests
from zkv.core.coordinator.admin.switches import SwitchRequests
from zkv.core.coordinator.admin.tables import TableRequests
from zkv.core.coordinator.admin.users import UserRequests
from zkv.core.coordinator.incoming_messages import PendingMessage
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.operators.dispatcher import OrderDispatcher
from zkv.core.coordinator.schedulers.leaders import LeaderScheduler
from zkv.core.coordinator.schedulers.replicas import ReplicaScheduler
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import AddPassword, ChangeGrant, LimitUser, PutUser, RemoveUser, RetirePassword
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.coordinator_group import ChangeCoordinators
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.leaders import SetLeaderZone
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import SetQuota
from zkv.core.protocol.roles import ChangeRole, ReportProgress
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.staging import RenewStaging, SwitchTables
from zkv.core.protocol.upgrades import FinishUpgrade
from zkv.core.raft.ready import Rng


class AdminRequests:
    """All pending requests of a coordinator, with one `PendingRequests` for each kind of request."""

    def __init__(
        self,
        state: CoordinatorState,
        replica_scheduler: ReplicaScheduler,
        leader_scheduler: LeaderScheduler,
        liveness: Liveness,
        eligibility: Callable[[Changeset], NodeEligibility],
        *,
        dispatcher: OrderDispatcher,
        rng: Rng,
    ) -> None:
        first_versions = FirstVersions(state, liveness)
        self.cluster_protocol = ClusterProtocol(state, liveness)
        self.tables = TableRequests(state, first_versions)
        self.drops = DropRequests(state, dispatcher.closings, dispatcher.drops, first_versions)
        self.switches = SwitchRequests(state, self.drops, dispatcher.reports)
        self.splits = SplitRequests(state)
        self.merges = MergeRequests(state)
        self.nodes = NodeRequests(state, replica_scheduler, liveness, dispatcher.reports)
        self.coordinators = CoordinatorRequests(state)
        self.moves = MoveRequests(state, replica_scheduler, leader_scheduler, eligibility)
        self.users = UserRequests(state, rng)
        self.quotas = QuotaRequests(state)
        self.leader_zones = LeaderZoneRequests(state)
        self.settings = SettingRequests(state, replica_scheduler)
        self.backups = BackupRequests(state)
        self.roles = RoleRequests(state, dispatcher.roles)
        self._state = state
        self._all: tuple[PendingRequests[Any], ...] = (
            self.tables,
            self.drops,
            self.switches,
            self.splits,
            self.merges,
            self.nodes,
            self.coordinators,
            self.moves,
            self.users,
            self.quotas,
            self.leader_zones,
            self.settings,
            self.backups,
            self.roles,
            self.cluster_protocol,
        )

    def __len__(self) -> int:
        return sum(len(requests) for requests in self._all)

    def submit(self, source: bytes, message: PendingMessage, now_ms: int) -> m.AdminError | None:
        """Keep a request until its reply is due. Return an error if there are too many, or the role refuses it."""
        if (refusal := role_refusal(self._state, message)) is not None:
            return refusal
        match message:
            case ChangeRole() | ReportProgress():
                return self.roles.submit(source, message, now_ms)
            case SetSettings():
                return self.settings.submit(source, message, now_ms)
            case m.CreateTable():
                return self.tables.submit(source, message, now_ms)
            case m.DropTable() | ForceDrop():
                return self.drops.submit(source, message, now_ms)
            case RenewStaging() | SwitchTables():
                return self.switches.submit(source, message, now_ms)
            case m.SplitTable():
                return self.splits.submit(source, message, now_ms)
            case m.MergeTable():
                return self.merges.submit(source, message, now_ms)
            case MoveReplica() | MoveLeadership():
                return self.moves.submit(source, message, now_ms)
            case SetQuota():
                return self.quotas.submit(source, message, now_ms)
            case SetLeaderZone():
                return self.leader_zones.submit(source, message, now_ms)
            case RecordBackup():
                return self.backups.submit(source, message, now_ms)
            case FinishUpgrade():
                return self.cluster_protocol.submit(source, message, now_ms)
            case ChangeCoordinators():
                return self.coordinators.submit(source, message, now_ms)
            case PutUser() | AddPassword() | RetirePassword() | LimitUser() | RemoveUser() | ChangeGrant():
                return self.users.submit(source, message, now_ms)
            case _:
                return self.nodes.submit(source, message, now_ms)

    def role_changed(self) -> list[tuple[bytes, AdminReply]]:
        """After a change of the role, fail the pending changes of data. The new role then decides on their retries."""
        of_data = (self.tables, self.drops, self.switches, self.users, self.quotas)
        return [error for requests in of_data for error in requests.fail_all("the role of the cluster has changed")]

    def fail_all(self, what: str) -> list[tuple[bytes, AdminReply]]:
        """Drop all pending requests, and return an Unavailable error with the text `what` for each sender."""
        return [error for requests in self._all for error in requests.fail_all(what)]

    def replies(self, now_ms: int) -> list[tuple[bytes, AdminReply]]:
        """Remove the requests that are done, refused or timed out, and return their replies with the senders."""
        return [reply for requests in self._all for reply in requests.replies(now_ms)]
