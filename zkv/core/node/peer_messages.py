"""Passes the messages of other nodes to the parts that handle them. `Node` itself passes those of Raft and clients."""

from typing import Final, NamedTuple

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.node_heartbeats import NodeHeartbeats
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.node.app_rights.app_access import AppAccess
from zkv.core.node.catch_up.reports import LagReports
from zkv.core.node.coordinator_orders import CoordinatorOrders
from zkv.core.node.merge.merge_driver import MergeDriver
from zkv.core.node.repair.service import Repairs
from zkv.core.node.rolled_back_directories import check_rolled_back
from zkv.core.node.times.peer_clocks import PeerClocks
from zkv.core.node.transactions.transaction_resolver import TransactionResolver
from zkv.core.protocol.catch_up import Backlog, CatchUpMessage, LogFloor, LogFloorRequest
from zkv.core.protocol.frames import PeerClock, PeerHeartbeat, ReplicaRemoved, ReplicaRolledBack
from zkv.core.protocol.owners import OwnerAnswer, OwnerQuestion
from zkv.core.protocol.repairs import LogCopy, LogCopyRequest, RepairMessage, RepairRequest
from zkv.core.protocol.transaction_status import TransactionStatus
from zkv.core.shard.merge.messages import (
    FetchMergeChunk,
    MergeChunkReply,
    MergeMessage,
    MergeOutcome,
    MergeOutcomeRequest,
    MergeRejected,
)
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.messages import SnapshotMessage
from zkv.ids import NodeId

_MERGES: Final = (FetchMergeChunk, MergeChunkReply, MergeRejected, MergeOutcomeRequest, MergeOutcome)
_Notice = PeerHeartbeat | ReplicaRolledBack | ReplicaRemoved | TransactionStatus | OwnerQuestion | OwnerAnswer
_Message = _Notice | PeerClock | CatchUpMessage | RepairMessage | MergeMessage | SnapshotMessage


class PeerHandlers(NamedTuple):
    """The parts of a node that talk to their counterparts on other nodes."""

    host: MultiRaft[ShardStateMachine]
    heartbeats: NodeHeartbeats
    orders: CoordinatorOrders
    transactions: TransactionResolver
    lag_reports: LagReports
    repairs: Repairs
    merges: MergeDriver
    snapshots: SnapshotStreams[ShardStateMachine]
    apps: AppAccess
    clocks: PeerClocks


def deliver(handlers: PeerHandlers, message: _Message, sender: NodeId) -> str:
    """Pass a message to its handler, and return a line for the log or ""."""
    if isinstance(message, ReplicaRemoved):
        return handlers.orders.on_replica_removed(message)
    if isinstance(message, ReplicaRolledBack):
        check_rolled_back(handlers.host, message)
    elif isinstance(message, PeerHeartbeat):
        handlers.heartbeats.receive(message, sender)
    elif isinstance(message, TransactionStatus):
        handlers.transactions.receive(message, sender)
    elif isinstance(message, LogFloorRequest | LogFloor | Backlog):
        handlers.lag_reports.receive(message, sender)
    elif isinstance(message, RepairRequest | LogCopyRequest | LogCopy):
        handlers.repairs.receive(message, sender)
    elif isinstance(message, _MERGES):
        handlers.merges.receive(message, sender)
    elif isinstance(message, OwnerQuestion | OwnerAnswer):
        handlers.apps.receive(message, sender)
    elif isinstance(message, PeerClock):
        handlers.clocks.receive(message, sender)
    else:
        handlers.snapshots.receive(message)
    return ""
