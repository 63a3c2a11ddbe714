"""Collects what a node tells other nodes about transactions: one message for each node and turn."""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.leader_cache import LeaderCache
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.protocol.transaction_status import (
    OutcomeQuestion,
    OutcomeReply,
    ParticipantNotice,
    TimedStatus,
    TransactionStatus,
)
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, TableId

_ITEMS_MAX: Final = 256  # of each kind in one message; the rest follows in the next turn


class StatusSender:
    """Finds the leader of the shard that a message about a transaction is for, and batches these messages by node."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        me: NodeId,
        shard_map: Callable[[], ShardMap | None],
        leaders: LeaderCache,
        clock: NodeClock,
    ) -> None:
        self.me = me
        self._host = host
        self._shard_map = shard_map
        self._leaders = leaders
        self._clock = clock
        self._commit_times: dict[TransactionId, int] = {}  # for the waiting messages; see TimedStatus
        self._read_times: dict[TransactionId, int] = {}
        self._looked_at = (0, 0)  # the incarnation and version of a map
        self._last_table = 0  # the highest id in the maps of that incarnation
        self._questions: dict[NodeId, list[OutcomeQuestion]] = {}
        self._replies: dict[NodeId, list[OutcomeReply]] = {}
        self._commits: dict[NodeId, list[ParticipantNotice]] = {}
        self._releases: dict[NodeId, list[ParticipantNotice]] = {}

    @property
    def has_messages(self) -> bool:
        """Whether there is anything to send."""
        return bool(self._questions or self._replies or self._commits or self._releases)

    def led_shard(self, table: TableId, key: bytes) -> LocalReplica[ShardStateMachine] | None:
        """The local leader of the shard that owns the partition key. None: it is elsewhere, or frozen by a merge."""
        shard_map = self._shard_map()
        info = shard_map.locate(table, key) if shard_map is not None else None
        hosted = self._host.hosted.get(info.shard) if info is not None else None
        if hosted is None or not _owns(hosted, table, key):  # the map may lack a new split or merge
            hosted = next((one for one in self._host.hosted.values() if _owns(one, table, key)), None)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER or hosted.installing:
            return None
        return hosted if hosted.machine.merging.state.frozen is None else None

    def is_dropped(self, table: TableId, map_version: int) -> bool:
        """Whether the table was dropped since that version of the shard map, which had it."""
        shard_map = self._shard_map()
        return shard_map is not None and shard_map.version >= map_version and table not in shard_map.tables

    def note_tables(self) -> None:
        """Remember the highest table id that a shard map of the present incarnation has shown."""
        shard_map = self._shard_map()
        if shard_map is not None and (shard_map.incarnation, shard_map.version) != self._looked_at:
            earlier = self._last_table if shard_map.incarnation == self._looked_at[0] else 0
            self._last_table = max([earlier, *shard_map.tables])
            self._looked_at = shard_map.incarnation, shard_map.version

    def is_gone(self, table: TableId) -> bool:
        """Whether the table was dropped, for a caller that has no map version (`is_dropped`).

        Table ids rise. So a map that has had this id or a higher one is not older than the table.
        """
        shard_map = self._shard_map()
        if shard_map is None or table in shard_map.tables:
            return False
        self.note_tables()
        return table <= self._last_table

    def ask(self, question: OutcomeQuestion, read_time: int, *, again: bool) -> None:
        """Ask the commit shard. Here and below, a time of 0 means none."""
        if read_time:
            self._read_times[question.transaction] = read_time
        _add(self._questions, self.nodes_of(question.table, question.key, all_voters=again), question)

    def reply(self, node: NodeId, reply: OutcomeReply, time: int) -> None:
        """Queue the reply to a question that `node` has asked."""
        if time:
            self._commit_times[reply.transaction] = time
        _add(self._replies, (node,), reply)

    def committed(self, notice: ParticipantNotice, time: int, *, again: bool) -> None:
        """Notify the leader of a participant."""
        if time:
            self._commit_times[notice.transaction] = time
        where = notice.participant
        _add(self._commits, self.nodes_of(where.table, where.start, all_voters=again), notice)

    def released(self, node: NodeId, notice: ParticipantNotice) -> None:
        """Tell the node that has sent a commit notice that the participant has released its locks."""
        _add(self._releases, (node,), notice)

    def take_own(self) -> TransactionStatus | None:
        """What this node tells itself, because it leads several shards of a transaction."""
        return self._take(self.me)

    def send(self) -> None:
        """Send each node one message with up to _ITEMS_MAX waiting items of each kind. The rest keeps waiting.

        A message for a node that the shard map lacks is dropped.
        """
        shard_map = self._shard_map()
        for node in sorted({*self._questions, *self._replies, *self._commits, *self._releases}):
            message = self._take(node)
            info = shard_map.nodes.get(node) if shard_map is not None else None
            if message is not None and info is not None:
                self._host.effects.messages.setdefault((node, info.incarnation), []).append(message)
        if (self._commit_times or self._read_times) and not self.has_messages:
            self._commit_times, self._read_times = {}, {}

    def _take(self, node: NodeId) -> TransactionStatus | None:
        questions, replies = _take_some(self._questions, node), _take_some(self._replies, node)
        commits, releases = _take_some(self._commits, node), _take_some(self._releases, node)
        if not (questions or replies or commits or releases):
            return None
        if self._commit_times or self._read_times or self._clock.unpromised:
            times = _times_of([*replies, *commits], self._commit_times), _times_of(questions, self._read_times)
            return TimedStatus(questions, replies, commits, releases, *times, self._clock.unpromised)
        return TransactionStatus(questions, replies, commits, releases)

    def nodes_of(self, table: TableId, key: bytes, *, all_voters: bool) -> Iterable[NodeId]:
        """Return the node that leads the key's shard, or with `all_voters` the nodes of all its voters; () if unknown.

        If `led_shard` finds the leader on this node, return only this node, even with `all_voters`.
        """
        if self.led_shard(table, key) is not None:
            return (self.me,)
        shard_map = self._shard_map()
        info = shard_map.locate(table, key) if shard_map is not None else None
        if info is None:
            return ()
        if all_voters:
            return [voter.node for voter in info.membership.voters]
        leader = self._leaders.find_leader(info)
        return (leader,) if leader else ()


def _times_of(
    items: Iterable[OutcomeQuestion | OutcomeReply | ParticipantNotice], times: dict[TransactionId, int]
) -> tuple[tuple[TransactionId, int], ...]:
    return tuple([(one.transaction, times[one.transaction]) for one in items if one.transaction in times])


def _add[T](items: dict[NodeId, list[T]], nodes: Iterable[NodeId], item: T) -> None:
    for node in nodes:
        items.setdefault(node, []).append(item)


def _take_some[T](items: dict[NodeId, list[T]], node: NodeId) -> tuple[T, ...]:
    """Remove and return the next items for a node."""
    waiting = items.pop(node, [])
    if len(waiting) > _ITEMS_MAX:
        items[node] = waiting[_ITEMS_MAX:]
    return tuple(waiting[:_ITEMS_MAX])


def _owns(hosted: LocalReplica[ShardStateMachine], table: TableId, key: bytes) -> bool:
    machine = hosted.machine
    return machine is not None and machine.descriptor.table == table and machine.descriptor.owns(key)
