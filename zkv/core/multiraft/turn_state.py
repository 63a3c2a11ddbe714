"""The state of the turn that runs: its time, the replicas that it touched, and what the process must do after it."""

from dataclasses import dataclass, field
from typing import Protocol

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.protocol.frames import PeerMessage
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.replica import Replica
from zkv.core.shard.blocks import WrittenBlock
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.records import ReplicaRecord
from zkv.ids import NodeId, ReplicaId, ShardId

PeerAddress = tuple[NodeId, int]  # a node, and the incarnation that a message is meant for (rule 1)


class LocalReplica[M: StateMachine]:
    """One replica of this process. `machine` is None while it waits for its first snapshot, or is `damaged`."""

    __slots__ = (
        "damaged",
        "destroyed",
        "installing",
        "is_loading",
        "leadership",
        "loaded_to",
        "machine",
        "replica",
        "shard",
        "since_ms",
        "turn",
    )

    def __init__(self, shard: ShardId, replica: Replica, machine: M | None) -> None:
        self.shard = shard
        self.replica = replica
        self.machine = machine
        self.damaged: ReplicaRecord | None = None  # its record, while its rows are damaged (rule 77)
        self.since_ms = 0  # when it was created here, or loaded
        self.turn = 0  # the last turn that touched it
        self.leadership = (0, 0, False)  # term, leader and whether it leads, as of the last such turn
        self.installing = False  # a snapshot is being installed: Raft messages are dropped, and are sent again
        self.destroyed = False
        self.is_loading = False  # committed entries wait until their rows are in memory
        self.loaded_to = 0  # the entries up to this index have waited already

    @property
    def descriptor(self) -> ShardDescriptor | None:
        """The shard as this replica has stored it; None before its first snapshot."""
        if self.machine is not None:
            return self.machine.descriptor
        return None if self.damaged is None else self.damaged.descriptor

    @property
    def is_empty(self) -> bool:
        """Whether it is a learner that has acknowledged nothing and installs no snapshot, so that it may be deleted."""
        return self.machine is None and self.damaged is None and not self.installing


@dataclass(slots=True)
class Effects:
    """What the process must send, write to its log and change in its engine after a turn."""

    messages: dict[PeerAddress, list[PeerMessage]] = field(default_factory=dict)  # to peers, at once
    bulk: dict[PeerAddress, list[PeerMessage]] = field(default_factory=dict)  # to peers, over the bulk links
    changes: WriteBatch = field(default_factory=dict)  # to the engine, as one batch
    delete_now: list[tuple[bytes, bytes]] = field(default_factory=list)  # engine ranges to delete after `changes`
    # Ranges that are never written again, to delete at any time.
    delete_later: list[tuple[bytes, bytes]] = field(default_factory=list)
    flush_engine: bool = False  # flush the engine in the background: `engine_flush_begins`, then `engine_flushed`
    log: LogBatch | None = None  # write and flush, then call `persisted`
    blocks: tuple[WrittenBlock, ...] = ()  # the parts of `changes` that are worth files of their own


class EffectsStore(Protocol):
    """The disk of a process: log and engine."""

    def write(self, effects: Effects, now_ms: int) -> None:
        """Start to write and flush `Effects.log`, if any. The store can hold it back for a checkpoint."""
        ...

    def apply(self, effects: Effects) -> None:
        """Apply the changes and deletions to the engine."""
        ...

    def flushed(self) -> bool:
        """Whether a log flush has ended since the last call."""
        ...


class TurnState[M: StateMachine]:
    """What the present turn has touched and led to. One object serves all turns.

    `MultiRaft` begins and ends the turns; `ReplicaLifecycle` adds to the effects.
    """

    def __init__(self) -> None:
        self.number = 1
        self.now_ms = 0
        self.effects = Effects()
        self.touched: list[LocalReplica[M]] = []
        # Used since the last turn with timers; the next such turn activates them.
        self.postponed: dict[ShardId, LocalReplica[M]] = {}
        self.unfinished: dict[ReplicaId, M] = {}  # machines with applied entries that are not in `effects` yet

    def activate(self, hosted: LocalReplica[M]) -> Replica:
        """Return the Raft replica, and have its output collected at the end of the turn.

        The first call in a turn also ticks it with the turn's time, which can start a heartbeat or an election.
        """
        if hosted.turn != self.number:
            hosted.turn = self.number
            hosted.replica.tick(self.now_ms)
            self.touched.append(hosted)
        return hosted.replica

    def end_by_shortcut(self, hosted: LocalReplica[M]) -> None:
        """End a shortcut turn that has used only this replica. The next turn with timers activates it."""
        hosted.turn = self.number
        self.number += 1
        self.postponed[hosted.shard] = hosted
