"""Encoder and decoders of all frames, with the message types that each kind of socket accepts.

Each frame is one msgpack body. The decoder checks tags, types, lengths and surplus fields in C. A body that is not
exactly one known message raises BadFrame: the caller counts and drops it, and never replies. The hello message of an
incompatible version is decoded as far as its version, so that the caller can refuse it with a reason
(`version_handshake`). Only a `Report` may have surplus fields.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any, TypeAlias, cast

import msgspec

from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import AdminFrame, Login, LoginReply, PolicyAnswer, UserRequest
from zkv.core.protocol.cluster_recovery import RecoveryNotice, SettingsCopy, Survey, SurveyRequest
from zkv.core.protocol.coordinator_group import (
    BootstrapGroup,
    CoordinatorHello,
    NodeAddresses,
    NotLeader,
    RemovedFromGroup,
)
from zkv.core.protocol.drops import ClosedShards
from zkv.core.protocol.election_time import ElectionSetting
from zkv.core.protocol.frames import PeerFrame, ReplyFrame, RequestFrame, TimedReplyFrame, TimedRequestFrame
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.key_migration import KeyStepAnswer, SetKeyStep
from zkv.core.protocol.leaders import SpeedReport
from zkv.core.protocol.load import Introduction, LoadRequest
from zkv.core.protocol.quotas import (
    CountingUseReport,
    KnownQuotas,
    QuotaAnswer,
    UseReply,
    UseReport,
    WeightedUseReply,
)
from zkv.core.protocol.roles import RoleAnswer, RoleApplied
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.protocol.spreading import SpreadAnswer
from zkv.core.protocol.tenants import TenantUseRequest
from zkv.core.shardmap.messages import AnyDelta, CoordinatorAddresses, MapVersion
from zkv.errors import BadFrame
from zkv.wire.version_handshake import AnyHello, decode_incompatible_hello

ClientFrame = (
    RequestFrame | m.Hello | m.MapRequest | m.StatsRequest | m.ClockRequest | m.LossRequest | Login | UserRequest
)
ToNode: TypeAlias = (
    ClientFrame | TimedRequestFrame | Introduction | LoadRequest | TenantUseRequest | SurveyRequest | PeerFrame
)
_Done = m.ReplicaDeleted | m.VersionedDeletion | ClosedShards | RoleApplied
ReplicaReport = m.NodeHeartbeat | m.VersionedHeartbeat | _Done
StatsReport = m.ShardStatsReport | m.StatsWithFastWrites | CpuReport | SpeedReport
_QuotaReply = UseReply | WeightedUseReply
_QuotaReport = UseReport | CountingUseReport | KnownQuotas
NodeFrame = m.Register | ReplicaReport | StatsReport | m.UnreachablePeers | PolicyAnswer | _QuotaReport | SettingsCopy
GroupFrame = PeerFrame | CoordinatorHello | BootstrapGroup | RemovedFromGroup
SessionFrame = m.Hello | m.ClockRequest | m.LossRequest | Login | UserRequest
ToCoordinator = SessionFrame | m.MapRequest | m.MapAnswer | m.StatsRequest | AdminFrame | NodeFrame | GroupFrame
RegisterReply = m.Registered | m.RegisteredAgain | m.RegisterRefused | RecoveryNotice
NodeReply = RegisterReply | m.HeartbeatAck | m.MapAnswer | PolicyAnswer | NotLeader | SettingsCopy
FromCoordinator = NodeReply | m.MapRequest | m.NodeCommand | _QuotaReply | ScrubSettings | ElectionSetting
_Answer = m.StatusAnswer | m.PlanAnswer | QuotaAnswer | SpreadAnswer | PolicyAnswer | RoleAnswer
AdminReply = m.AdminOk | m.AdminError | _Answer | NotLeader
_Replies = ReplyFrame | TimedReplyFrame
ToClient = _Replies | m.Welcome | m.MapAnswer | LoginReply | AdminReply | KeyStepAnswer | NodeAddresses | Survey
Broadcast = AnyDelta | MapVersion | CoordinatorAddresses

ToProcess = SetKeyStep  # to a coordinator or a node, but not to its core


def _later(messages: Any) -> Callable[[], Any]:
    """Return a function that builds a decoder at its first call. A client needs none of those of the servers."""
    return cache(partial(msgspec.msgpack.Decoder, messages))


_encoder = msgspec.msgpack.Encoder()
_to_node: Callable[[], msgspec.msgpack.Decoder[ToNode]] = _later(ToNode)
_to_coordinator: Callable[[], msgspec.msgpack.Decoder[ToCoordinator]] = _later(ToCoordinator)
_to_process: Callable[[], msgspec.msgpack.Decoder[ToProcess]] = _later(ToProcess)
_from_coordinator: Callable[[], msgspec.msgpack.Decoder[FromCoordinator]] = _later(FromCoordinator)
_to_client: msgspec.msgpack.Decoder[ToClient] = msgspec.msgpack.Decoder(ToClient)
_broadcast: msgspec.msgpack.Decoder[Broadcast] = msgspec.msgpack.Decoder(Broadcast)

encode = _encoder.encode


def decode_to_node(frame: bytes) -> ToNode:
    """Return the message in a frame that arrived at a node's ROUTER. Raises BadFrame."""
    try:
        return _to_node().decode(frame)
    except (ValueError, RecursionError) as error:
        return cast(ToNode, _incompatible_hello(frame, error, m.Hello, PeerFrame))


def decode_to_coordinator(frame: bytes) -> ToCoordinator:
    """Return the message in a frame that arrived at a coordinator's ROUTER. Raises BadFrame."""
    try:
        return _to_coordinator().decode(frame)
    except (ValueError, RecursionError) as error:
        return cast(ToCoordinator, _incompatible_hello(frame, error, m.Hello, m.Register, PeerFrame, CoordinatorHello))


def decode_to_process(frame: bytes) -> ToProcess:
    """Return the message in a frame that is for neither a node's nor a coordinator's core. Raises BadFrame."""
    try:
        return _to_process().decode(frame)
    except (ValueError, RecursionError) as error:
        raise BadFrame(str(error)) from error


def decode_from_coordinator(frame: bytes) -> FromCoordinator:
    """Return the message in a frame that a coordinator sent to a node's DEALER. Raises BadFrame."""
    try:
        return _from_coordinator().decode(frame)
    except (ValueError, RecursionError) as error:
        raise BadFrame(str(error)) from error


def decode_to_client(frame: bytes) -> ToClient:
    """Return the message in a frame that arrived at a client's DEALER. Raises BadFrame."""
    try:
        return _to_client.decode(frame)
    except (ValueError, RecursionError) as error:
        return cast(ToClient, _incompatible_hello(frame, error, m.Welcome))


def decode_broadcast(frame: bytes) -> Broadcast:
    """Return the message in a frame that arrived at a SUB socket. Raises BadFrame."""
    try:
        return _broadcast.decode(frame)
    except (ValueError, RecursionError) as error:
        raise BadFrame(str(error)) from error


def _incompatible_hello(frame: bytes, error: Exception, *kinds: type[AnyHello]) -> AnyHello:
    """Return the hello in a frame whose decoding has failed with `error`, with placeholders in most fields.

    Raises BadFrame unless the frame is a hello of one of these kinds, and states an incompatible version.
    """
    hello = decode_incompatible_hello(frame)
    if isinstance(hello, kinds):
        return hello
    raise BadFrame(str(error)) from error
