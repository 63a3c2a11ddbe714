"""Messages about users: logins, requests of a user, and the access policy."""

from typing import Annotated

from msgspec import Meta

from zkv.core.access.rules import AccessPolicy, PerSecond, RoleName, TablePattern, UserName
from zkv.core.access.rules import Right as AccessRight
from zkv.core.access.scram import MESSAGE_BYTES_MAX, Verifier
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.cluster_recovery import RecoverCluster, SurveyRequest
from zkv.core.protocol.coordinator_group import ChangeCoordinators
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.frames import RequestFrame, TimedRequestFrame
from zkv.core.protocol.leaders import SetLeaderZone
from zkv.core.protocol.load import LoadRequest
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import QuotaRequest, SetQuota
from zkv.core.protocol.roles import RoleMessage, RoleRequest
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.spreading import CutGroup, SpreadRequest
from zkv.core.protocol.staging import RenewStaging, StageTable, SwitchTables
from zkv.core.protocol.tenants import TenantUseRequest
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients

SaslData = Annotated[bytes, Meta(max_length=MESSAGE_BYTES_MAX)]
Token = Annotated[bytes, Meta(max_length=64)]


class Login(Message, tag=97, frozen=True, gc=False):
    """Client to a node or a coordinator: a message of SCRAM-SHA-256. Both messages of a login have the same `id`."""

    id: int
    data: SaslData


class LoginReply(Message, tag=98, frozen=True, gc=False):
    """Reply to Login. `token` proves the login to every process. `error`: the login is refused."""

    id: int
    data: SaslData
    token: Token = b""
    error: str = ""


class PolicyRequest(Message, tag=99, frozen=True, gc=False):
    """Client to coordinator: request the access policy, unless `known` is its version.

    A node sends it with `id` 0, to confirm that it has the version `known`.
    """

    id: int
    known: int = 0


class PolicyAnswer(Message, tag=100, frozen=True, gc=False):
    """The access policy.

    The coordinator sends it to each node until the node confirms its version, and to a client in reply to
    PolicyRequest. A client with a login gets it without secrets. `policy` is None if the client has this version
    already. A node sends it to a coordinator that has lost its map.
    """

    id: int
    policy: AccessPolicy | None


class PutUser(Message, tag=101, frozen=True, gc=False):
    """Client to coordinator: add a user, or change one. None: unchanged.

    `is_new`: the user must not exist, except with this verifier, which a retry has.
    """

    id: int
    name: UserName
    verifier: Verifier | None
    roles: tuple[RoleName, ...] | None
    is_new: bool


class AddPassword(Message, tag=211, frozen=True, gc=False):
    """Client to coordinator: give a user a second password, with the salt of the first."""

    id: int
    name: UserName
    verifier: Verifier


class RetirePassword(Message, tag=212, frozen=True, gc=False):
    """Client to coordinator: end one of a user's two passwords: the new one if `is_new`, else the old one.

    A user with one password keeps it.
    """

    id: int
    name: UserName
    is_new: bool


class LimitUser(Message, tag=214, frozen=True, gc=False):
    """Client to coordinator: change the `Rate` of a user. None: unchanged."""

    id: int
    name: UserName
    requests_per_s: PerSecond | None
    bytes_per_s: PerSecond | None


class RemoveUser(Message, tag=102, frozen=True, gc=False):
    """Client to coordinator: remove a user. Its tokens end at once."""

    id: int
    name: UserName


class ChangeGrant(Message, tag=103, frozen=True, gc=False):
    """Client to coordinator: add a grant to a role, or remove it."""

    id: int
    role: RoleName
    right: AccessRight
    tables: TablePattern
    is_granted: bool


PolicyChange = PutUser | AddPassword | RetirePassword | LimitUser | RemoveUser | ChangeGrant
PolicyFrame = PolicyRequest | PolicyChange
DropFrame = m.DropTable | m.DropTableById | ForceDrop
TableFrame = m.CreateTable | DropFrame | m.SplitTable | m.MergeTable
ChangeFrame = m.ChangeNode | m.CancelOperator | ChangeCoordinators | m.RecoverMap | m.RecoverShard
SettingFrame = (
    ChangeFrame
    | SetQuota
    | QuotaRequest
    | SetLeaderZone
    | SetSettings
    | RecordBackup
    | FinishUpgrade
    | SpreadRequest
    | RequireNewClients
    | CutGroup
    | SurveyRequest
    | RecoverCluster
    | RoleRequest
    | RoleMessage
)
StagingFrame = StageTable | RenewStaging | SwitchTables
AdminFrame = TableFrame | StagingFrame | SettingFrame | m.PlanRequest | MoveReplica | MoveLeadership | PolicyFrame
ClientRequest = (
    RequestFrame
    | TimedRequestFrame
    | m.Hello
    | m.MapRequest
    | m.StatsRequest
    | m.ClockRequest
    | m.LossRequest
    | LoadRequest
    | TenantUseRequest
    | AdminFrame
)


class UserRequest(Message, tag=96, frozen=True, gc=False):
    """Client to a node or a coordinator: a request with the rights of one user. `token` b"": there was no login."""

    token: Token
    request: ClientRequest


def request_id(request: ClientRequest | Login) -> int:
    """Return the id with which a refusal or redirect names the request: its own, or 0 for a frame or MapRequest."""
    return 0 if isinstance(request, RequestFrame | m.MapRequest) else request.id
