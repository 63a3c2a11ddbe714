"""Requests that wait at a leader: for the end of the turn, a commit, more copies, or a read-index round.

A request waits until its reply or its deadline. After the deadline, its log entry can still commit (rule 17).
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec import structs

from zkv import limits
from zkv.core.message import Message
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.multiraft.turn_state import Effects
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.protocol.frames import (
    Forward,
    ForwardReply,
    PeerMessage,
    ReplyFrame,
    TimedForward,
    TimedForwardReply,
    TimedReplyFrame,
    UserForward,
)
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import ReadTicket
from zkv.core.shard.commands import Result, WriteGroup
from zkv.core.shard.request_groups import Group, GroupReply, ReadingGroup, WritingGroup, entry_bytes
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.resolution import must_wait
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId


class ReplyRoute(NamedTuple):
    """Where a reply goes: to a client of this node (node ""), or to the node that forwarded the request."""

    node: NodeId
    origin: bytes


def to_clients(
    answers: dict[ReplyRoute, list[GroupReply]], map_version: int, me: NodeId, clock: NodeClock
) -> list[tuple[bytes, Message]]:
    """Remove the replies to this node's own clients from `answers`. Returns one frame for each client."""
    frames: list[tuple[bytes, Message]] = []
    for route in [*answers]:
        if route.node:
            continue
        if route in clock.read_times:
            unpromised = clock.take_unpromised(route)
            frame = TimedReplyFrame(map_version, me, tuple(answers.pop(route)), clock.highest, unpromised)
            frames.append((route.origin, frame))
        else:
            frames.append((route.origin, ReplyFrame(map_version, me, tuple(answers.pop(route)))))
    return frames


def to_leaders(
    forwards: dict[NodeId, dict[bytes, list[Group]]], map_version: int, users: Mapping[bytes, str], clock: NodeClock
) -> Iterator[tuple[NodeId, Forward]]:
    """Yield each leader with a message that forwards one client's request groups to it.

    A client with more than FRAME_GROUPS_MAX request groups gets several messages. `users` has the user of each client
    that has logged in.
    """
    groups_max = limits.FRAME_GROUPS_MAX
    for leader, origins in forwards.items():
        for origin, groups in origins.items():
            for first in range(0, len(groups), groups_max):
                some = tuple(groups[first : first + groups_max])
                yield leader, _for_leader(Forward(origin, map_version, some), users.get(origin, ""), clock)


def _for_leader(plain: Forward, user: str, clock: NodeClock) -> Forward:
    """Return the message with its client's user and times, if it has any."""
    read_time = clock.read_times.get((NodeId(""), plain.origin))
    if read_time is not None:
        return TimedForward(plain.origin, plain.map_version, plain.groups, user, clock.highest, read_time)
    return UserForward(plain.origin, plain.map_version, plain.groups, user) if user else plain


def add_to_peers(
    effects: Effects,
    replies: dict[ReplyRoute, list[GroupReply]],
    forwards: dict[NodeId, dict[bytes, list[Group]]],
    shard_map: ShardMap | None,
    users: Mapping[bytes, str],
    clock: NodeClock,
) -> None:
    """Move the `replies` to forwarded requests, and the `forwards` for other leaders, into `effects.messages`.

    Both are empty afterwards. `to_clients` must have removed the replies to this node's own clients before. `users` has
    the user of each connection that has one.
    """
    messages: list[tuple[NodeId, PeerMessage]] = []
    for route, own in replies.items():
        if route in clock.read_times:
            messages.append((route.node, TimedForwardReply(route.origin, tuple(own), clock.highest, clock.unpromised)))
        else:
            messages.append((route.node, ForwardReply(route.origin, tuple(own))))
    messages += to_leaders(forwards, shard_map.version if shard_map is not None else 0, users, clock)
    for node, message in messages:
        effects.messages.setdefault(peer_address(shard_map, node), []).append(message)
    replies.clear()
    forwards.clear()


def peer_address(shard_map: ShardMap | None, node: NodeId) -> tuple[NodeId, int]:
    """Return the node and its incarnation by the map. The incarnation is 0 if the map lacks the node."""
    info = shard_map.nodes.get(node) if shard_map is not None else None
    return node, info.incarnation if info else 0


class PendingWrite(NamedTuple):
    """A request group of writes that the leader has accepted. `size`: the bytes of its keys and values."""

    route: ReplyRoute
    group: WritingGroup
    deadline_ms: int
    size: int
    received_s: float = 0.0  # start of the turn that received it, by the clock of `RequestLatencies`

    @property
    def entry_bytes(self) -> int:
        """An upper bound on the bytes that the request group takes in a log entry."""
        return self.size + entry_bytes(self.group)

    @property
    def arrived_ms(self) -> int:
        """When the leader accepted it."""
        return self.deadline_ms - self.group.budget_ms

    def done(self) -> "PendingWrite":
        """A copy without the operations, for a write that is applied and waits only for its reply."""
        group = self.group
        is_write_group = isinstance(group, WriteGroup)
        empty = structs.replace(group, operations=()) if is_write_group else structs.replace(group, batches=())
        return self._replace(group=empty, size=0)

    def is_late(self, now_ms: int) -> bool:
        """Whether the deadline has passed and the client has not been answered yet.

        A write that was acknowledged before its commit is never late: its bytes count until it is applied.
        """
        return self.deadline_ms <= now_ms and self.route is not NO_REPLY


class PendingRead(NamedTuple):
    """A read that waits for a read-index round."""

    route: ReplyRoute
    group: ReadingGroup
    deadline_ms: int
    ticket: ReadTicket
    received_s: float


class PendingReplication(NamedTuple):
    """A write that waits until `copies` voters have `entry` on disk. `results` is None before the commit."""

    write: PendingWrite
    entry: EntryId
    copies: int
    results: tuple[Result, ...] | None
    times: dict[int, int] | None = None  # see TimedWritten


class ShardRequestQueue:
    """All requests that wait for one shard at this node.

    A write is in `new` until the end of its turn, and in `proposed` until its entry is applied. If it met a lock, it
    waits in `locked` and then begins again. `copies` has the writes that wait for a number of copies other than a
    majority. `reads` has the reads that wait for a read-index round.
    """

    __slots__ = ("copies", "locked", "new", "new_bytes", "proposed", "reads")

    def __init__(self) -> None:
        self.new: list[PendingWrite] = []  # accepted in this turn
        self.new_bytes = 0
        self.proposed: dict[int, tuple[int, list[PendingWrite]]] = {}  # index -> term, writes in order
        self.copies: list[PendingReplication] = []
        self.reads: deque[PendingRead] = deque()
        self.locked: list[PendingWrite] = []  # have met a lock of a transaction, and had no effect

    def __bool__(self) -> bool:
        return bool(self.new or self.proposed or self.copies or self.reads or self.locked)

    @property
    def has_early_replies(self) -> bool:
        """Whether a write that has not taken effect yet may have been acknowledged, or is about to be (rule 18)."""
        writes = [*self.new, *self.locked, *[write for _, some in self.proposed.values() for write in some]]
        return any(write.route is NO_REPLY for write in writes) or any(one.results is None for one in self.copies)

    def add(self, write: PendingWrite) -> None:
        """Append a write to `new`. It is proposed at the end of the turn, or later if its shard is paused."""
        self.new.append(write)
        self.new_bytes += write.entry_bytes

    def add_first(self, writes: list[PendingWrite]) -> None:
        """Put writes that have waited at the front of `new`, so that they are proposed before the others."""
        self.new = writes + self.new
        self.new_bytes += sum([write.entry_bytes for write in writes])

    def retry_unlocked(self, hosted: LocalReplica[ShardStateMachine] | None) -> bool:
        """Move the writes that no lock blocks any more from `locked` to the front of `new`.

        Return whether any write was moved.
        """
        machine = hosted.machine if hosted is not None else None
        if machine is None:
            return False
        transactions, sessions = machine.transactions, machine.sessions
        locked = [write for write in self.locked if must_wait(transactions, sessions, write.group)]
        if len(locked) == len(self.locked):
            return False
        kept = set(map(id, locked))
        self.add_first([write for write in self.locked if id(write) not in kept])
        self.locked = locked
        return True

    def take_new(self, bytes_max: int) -> list[list[PendingWrite]]:
        """Remove and return the writes in `new`, divided into batches of at most `bytes_max`, one for each entry.

        A larger request group is a batch of its own. Without writes, the result is one empty batch.
        """
        new, self.new, size = self.new, [], self.new_bytes
        self.new_bytes = 0
        if size <= bytes_max:
            return [new]
        batches: list[list[PendingWrite]] = [[]]
        filled = 0
        for write in new:
            size = write.entry_bytes
            if batches[-1] and filled + size > bytes_max:
                batches.append([])
                filled = 0
            batches[-1].append(write)
            filled += size
        return batches

    def drop_reply(self, pending: PendingReplication) -> None:
        """Mark a proposed write that was answered before its commit, so that it gets no reply when it is applied."""
        known = self.proposed.get(pending.entry.index)
        if known is not None and known[0] == pending.entry.term:
            writes = [write._replace(route=NO_REPLY) if write is pending.write else write for write in known[1]]
            self.proposed[pending.entry.index] = (known[0], writes)

    def expired(self, now_ms: int) -> tuple[list[PendingWrite], list[PendingRead], list[PendingReplication]]:
        """Remove and return the proposed and locked writes, reads and waits for copies whose deadline has passed.

        A proposed write keeps its place, marked as needing no reply, because its entry can still be applied. The writes
        in `new` are not checked.
        """
        writes: list[PendingWrite] = []
        for index, (term, waiting) in list(self.proposed.items()):
            late = [write for write in waiting if write.is_late(now_ms)]
            if late:
                writes += late
                rest = [write._replace(route=NO_REPLY, size=0) if write.is_late(now_ms) else write for write in waiting]
                self.proposed[index] = (term, rest)
        writes += [write for write in self.locked if write.is_late(now_ms)]
        self.locked = [write for write in self.locked if not write.is_late(now_ms)]
        reads = [read for read in self.reads if read.deadline_ms <= now_ms]
        if reads:
            self.reads = deque(read for read in self.reads if read.deadline_ms > now_ms)
        copies = [pending for pending in self.copies if pending.write.deadline_ms <= now_ms]
        if copies:
            self.copies = [pending for pending in self.copies if pending.write.deadline_ms > now_ms]
        return writes, reads, copies


NO_REPLY = ReplyRoute(NodeId(""), b"")  # no client waits for this reply
