"""Snapshot streams: to members that the log cannot catch up any more, and from leaders to this node (rules 20-22).

A node sends at most two snapshots at a time to another. With all at once, each would finish too late for the retained
log. So the last shard waits longer for its copy.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from zkv import limits
from zkv.core.multiraft.damaged_replicas import create_skipped_child
from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.multiraft.replica_lifecycle import FIRST
from zkv.core.raft.membership import find
from zkv.core.raft.messages import Member
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.blocks import WrittenBlock, write_block
from zkv.core.shard.derived.layout import derived_entries
from zkv.core.shard.key_layout import row_key
from zkv.core.shard.merge.entries import MergeState
from zkv.core.snapshot.messages import (
    MergeSnapshotOffer,
    ResumeCredit,
    SnapshotBlock,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotMessage,
    SnapshotOffer,
    StreamPart,
)
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.core.snapshot.receiver import SnapshotReceiver
from zkv.core.snapshot.resume import last_stored_key
from zkv.core.snapshot.row_stream import DATA, PinnedRows
from zkv.core.snapshot.sender import SenderState, SnapshotSender
from zkv.ids import NodeId, ReplicaId, ShardId

# This is how long the log is kept for a member after its snapshot. A member that needs longer to catch up gets another
# snapshot.
_CATCH_UP_MS: Final = 60_000
_STREAMS_MAX: Final = 2  # outgoing streams to one node at a time
_SPLIT_APPLY_MS: Final = 1_000  # how long a voter of a new shard may take to apply the split

_Pair = tuple[ReplicaId, ReplicaId]  # the sending replica and the receiving one


class SnapshotStreams[M: StateMachine]:
    """Sends and receives the snapshots of all replicas of one process.

    A snapshot must show one applied index. So `begin`, which opens new streams, must run when the engine contains
    exactly the applied entries. All outgoing streams share the rate limit `pace`.
    """

    def __init__(self, host: MultiRaft[M], size_of: Callable[[ShardId], int], *, sends_blocks: bool = False) -> None:
        """`size_of`: the bytes of a shard; -1: unknown. Only nodes send rows as blocks."""
        self.pace = RateLimiter(turn_bytes=limits.SNAPSHOT_TURN_BYTES)
        self._engine_backlogged = False  # received chunks get no credit until the backlog is flushed
        self._lacks_space: bool = False  # offers and chunks are dropped; their sender repeats them (rule 6)
        self.worked = False  # chunks were sent or received since the process last reset this
        self._host = host
        self._size_of = size_of
        self._sends_blocks = sends_blocks
        self._catching_up: dict[_Pair, tuple[LocalReplica[M], int]] = {}  # after a snapshot; the log is kept until then
        self._requested: dict[_Pair, tuple[LocalReplica[M], Member]] = {}
        self._outgoing: dict[int, tuple[LocalReplica[M], Member, SnapshotSender]] = {}
        self._merging: dict[int, MergeState] = {}  # by outgoing stream: the merge state of its shard at the start
        self._incoming: dict[ReplicaId, SnapshotReceiver] = {}
        self._uncredited: set[ReplicaId] = set()  # replicas with received chunks; their credit waits for the engine

    def request(self, hosted: LocalReplica[M], member: Member) -> None:
        """Queue a snapshot of `hosted` for a member. `begin` starts it when few streams go to the member's node."""
        self._requested[hosted.replica.id, member.replica] = (hosted, member)

    def progress(self) -> list[dict[str, int | str]]:
        """Statistics of every stream: its bytes, the bytes left by the sender's estimate, and its rate so far."""
        sent = [
            self._row(stream, member.node, stream.bytes_credited, sent=True)
            for hosted, member, stream in self._outgoing.values()
        ]
        return sent + [self._row(stream, "", stream.bytes_received, sent=False) for stream in self._incoming.values()]

    def _row(
        self, stream: SnapshotSender | SnapshotReceiver, to: str, done: int, *, sent: bool
    ) -> dict[str, int | str]:
        took_ms, offer = max(1, self._host.now_ms - stream.began_ms), stream.offer
        return {
            "shard": offer.shard,
            "to": to,
            "sent": sent,
            "bytes": done,
            "kept": stream.bytes_kept,  # part of `bytes`: kept from an earlier stream
            "of": max(offer.bytes, done),
            "remaining": max(offer.bytes - done, 0),
            "bytes_per_s": done * 1_000 // took_ms,
        }

    def begin(
        self,
        now_ms: int,
        *,
        bytes_per_s: int = 0,
        paused: bool = False,
        backlogged: bool = False,
        lacks_space: bool = False,
    ) -> None:
        """Begin a turn: start requested streams, send due or lost messages, and end streams without progress.

        Partial snapshots that have long been unused are deleted. `bytes_per_s` limits the rate of all outgoing streams,
        and with `paused` they send no chunks. With `backlogged`, incoming streams get no credit. With `lacks_space`,
        their offers and chunks are dropped.
        """
        self._engine_backlogged = backlogged
        self._lacks_space = lacks_space
        if self._requested:
            self._start_requested(now_ms)
        self.pace.tick(now_ms, bytes_per_s=bytes_per_s, paused=paused)
        if self._outgoing or self._catching_up or self._host.catch_up_floor:
            self._update_catch_up_floor(now_ms)
        if self._outgoing:
            self._tick_outgoing(now_ms)
        if self._incoming:
            self._tick_incoming(now_ms)
        if self._host.lifecycle.partial_snapshots:
            for replica in self._host.lifecycle.partial_snapshots.expired(now_ms):
                self._drop_unused(replica)

    def _drop_unused(self, replica: ReplicaId) -> None:
        """Delete a partial snapshot without a stream. A damaged replica keeps it: it may have those rows only there."""
        hosted = self._host.lifecycle.replica(replica)
        if replica not in self._incoming and (hosted is None or hosted.damaged is None):
            self._host.lifecycle.drop_partial_snapshot(replica)

    def _start_requested(self, now_ms: int) -> None:
        """Start requested streams, a few at a time for each node: parallel streams take longer, while the log grows.

        A request is dropped if its replica no longer leads, or if the member may still get its state from a split. Each
        data directory has its own limit: streams to a lost one get no reply, and must not delay the node's repair.
        """
        requested, self._requested = self._requested, {}
        streams = Counter((member.node, member.incarnation) for _, member, _ in self._outgoing.values())
        for names, (hosted, member) in requested.items():
            if hosted.replica.role is not Role.LEADER or hosted.destroyed:
                continue
            if streams[member.node, member.incarnation] >= _STREAMS_MAX:
                self._requested[names] = (hosted, member)
            elif _may_apply_split(hosted, member, now_ms):
                self._host.activate(hosted).snapshot_failed(member.replica)  # the leader requests it again
            else:
                self._start(hosted, member, now_ms)
                streams[member.node, member.incarnation] += 1

    def _tick_outgoing(self, now_ms: int) -> None:
        for stream_id, (hosted, member, stream) in list(self._outgoing.items()):
            if hosted.replica.role is not Role.LEADER or hosted.destroyed:
                stream.close()
            messages = stream.tick(now_ms)
            for message in messages:
                self._bulk(member, message)
            if messages:  # move it to the end: all streams share one rate limit
                self._outgoing[stream_id] = self._outgoing.pop(stream_id)
            self._finish_outgoing(stream_id, hosted, member, stream)

    def _tick_incoming(self, now_ms: int) -> None:
        for replica, incoming in list(self._incoming.items()):
            credit = incoming.tick(now_ms)
            if not self._host.lifecycle.partial_snapshots.has(replica, incoming.space):
                self._abandon(replica)  # the replica was deleted or replaced
            elif incoming.expired(now_ms):
                self._suspend(replica)
            elif credit is not None:
                self._answer(incoming, credit)
            elif replica in self._uncredited and not self._engine_backlogged:
                self._answer(incoming, incoming.credit())
        if not self._engine_backlogged:
            self._uncredited.clear()

    def receiving(self) -> Iterable[ReplicaId]:
        """The local replicas that receive a snapshot."""
        return self._incoming.keys()

    @property
    def busy(self) -> bool:
        """Whether a snapshot is requested, or is being sent or received."""
        return bool(self._requested or self._outgoing or self._incoming)

    def receive(self, message: SnapshotMessage) -> None:
        """Pass an offer, chunk or digest to its incoming stream, or a reply to its outgoing one; queue the answers.

        The last chunk begins the installation. While the disk lacks space, offers and chunks are dropped. The caller
        has checked that the message is for this incarnation.
        """
        if self._lacks_space and isinstance(
            message, SnapshotOffer | MergeSnapshotOffer | SnapshotChunk | SnapshotBlock
        ):
            return
        match message:
            case SnapshotOffer():
                self._on_offer(message, MergeState())
            case MergeSnapshotOffer():
                self._on_offer(message.offer, message.merge_state)
            case SnapshotChunk() | SnapshotBlock():
                self._on_chunk(message)
            case SnapshotDigest():
                self._on_digest(message)
            case SnapshotCredit() | ResumeCredit() | SnapshotInstalled():
                known = self._outgoing.get(message.stream)
                if known is None:
                    return
                hosted, member, stream = known
                stream.sends_blocks = self._sends_blocks
                for chunk in stream.receive(message):
                    self._bulk(member, chunk)
                self._finish_outgoing(message.stream, hosted, member, stream)

    def _start(self, hosted: LocalReplica[M], member: Member, now_ms: int) -> None:
        machine = hosted.machine
        assert machine is not None
        for other, target, stream in self._outgoing.values():
            if other is hosted and target == member and stream.state is SenderState.STREAMING:
                return
        counter, floor = machine.counters()
        offer = SnapshotOffer(
            shard=hosted.shard,
            sender=hosted.replica.id,
            target=member.replica,
            term=hosted.replica.term,
            stream=self._host.rng.randrange(1, 2**62),
            index=machine.applied.index,
            index_term=machine.applied.term,
            info=machine.descriptor,
            counter=counter,
            floor=floor,
            bytes=max(self._size_of(hosted.shard), 0),
        )
        merging = machine.merge_state()
        rows = PinnedRows(
            self._host.rows,
            sessions=machine.session_space,
            ranges=machine.row_slices(),
            history=machine.kept_changes(),
            brought=merging.copying.space if merging.copying is not None else 0,
        )
        outgoing = SnapshotSender(offer=offer, rows=rows, now_ms=now_ms, pace=self.pace)
        self._outgoing[offer.stream] = (hosted, member, outgoing)
        self._merging[offer.stream] = merging
        self._bulk(member, outgoing.start())

    def _finish_outgoing(self, stream_id: int, hosted: LocalReplica[M], member: Member, stream: SnapshotSender) -> None:
        if stream.state is SenderState.STREAMING:
            return
        del self._outgoing[stream_id], self._merging[stream_id]
        if hosted.destroyed:
            return
        replica = self._host.activate(hosted)
        if stream.installed:
            replica.snapshot_sent(member.replica, stream.offer.index)
            self._catching_up[replica.id, member.replica] = (hosted, self._host.now_ms + _CATCH_UP_MS)
        else:
            replica.snapshot_failed(member.replica)

    def _update_catch_up_floor(self, now_ms: int) -> None:
        """Tell the host which entries to keep for members that get a snapshot, or have just got one.

        A member of a busy shard needs the entries after its snapshot. Without them, it would need another snapshot.
        """
        floors: dict[ReplicaId, int] = {}
        for hosted, _, stream in self._outgoing.values():
            floors[hosted.replica.id] = min(floors.get(hosted.replica.id, stream.offer.index), stream.offer.index)
        for (replica, member), (hosted, until_ms) in list(self._catching_up.items()):
            match = dict(hosted.replica.progress()).get(member)
            if match is None or now_ms >= until_ms or match == hosted.replica.last.index:
                del self._catching_up[replica, member]
            else:
                floors[replica] = min(floors.get(replica, match), match)
        self._host.catch_up_floor = floors

    def _on_offer(self, offer: SnapshotOffer, merging: MergeState) -> None:
        hosted = self._host.lifecycle.learner_for(offer)
        if hosted is None or hosted.installing:
            return
        if not self._host.activate(hosted).wants_snapshot(EntryId(offer.index, offer.index_term)):
            self._reply(offer, SnapshotInstalled(offer.target, offer.sender, offer.stream, False, offer.index))
            self._drop_unused(offer.target)  # the replica has caught up through the log
            return
        if (current := self._incoming.get(offer.target)) is not None:
            if current.offer.stream == offer.stream:
                self._answer(current, current.credit())
                return
            if not current.replaced_by(offer):
                return
            self._suspend(offer.target)
        space, reached = self._space_for(offer, current)
        incoming = SnapshotReceiver(
            offer=offer,
            space=space,
            now_ms=self._host.now_ms,
            merging=merging,
            brought=self._host.lifecycle.new_space() if merging.copying is not None else 0,
            reached=reached,
        )
        self._incoming[offer.target] = incoming
        self._answer(incoming, incoming.credit())

    def _space_for(self, offer: SnapshotOffer, ended: SnapshotReceiver | None) -> tuple[int, bytes | None]:
        """Return the space to fill and the last key that an earlier stream left there, or a new space and None.

        Partial snapshots of older replicas of the shard are deleted. `ended` is the earlier stream if it ended in this
        turn: its last rows may not be in the engine yet. Only rows are kept: the sessions and merge data after them are
        small and are sent again.
        """
        partial_snapshots, changes = self._host.lifecycle.partial_snapshots, self._host.effects.changes
        for older in partial_snapshots.before(offer.target, offer.shard):
            self._host.lifecycle.drop_partial_snapshot(older)
        space = partial_snapshots.space_of(offer.target)
        reached = None
        if space is not None:
            reached = ended.last_key if ended is not None else last_stored_key(self._host.rows, space)
        if space is not None and reached is not None:
            self._host.lifecycle.drop_resent_state(space)
            return space, reached
        self._host.lifecycle.drop_partial_snapshot(offer.target)
        space = self._host.lifecycle.new_space()
        partial_snapshots.begin(offer.target, offer.shard, space, self._host.now_ms, changes)
        return space, None

    def _on_digest(self, digest: SnapshotDigest) -> None:
        incoming = self._receiver_of(digest)
        if incoming is None:
            return
        incoming.tick(self._host.now_ms)
        drops = incoming.compare(digest, self._host.rows)
        if incoming.is_corrupt:
            self._answer(incoming, incoming.refusal())
            self._abandon(digest.target)
        elif drops is not None:
            self._host.effects.delete_now += drops
            self._host.lifecycle.partial_snapshots.used(digest.target, self._host.now_ms)
            self._answer(incoming, incoming.credit(digest.number))

    def _on_chunk(self, chunk: SnapshotChunk | SnapshotBlock) -> None:
        self.worked = True
        incoming = self._receiver_of(chunk)
        if incoming is None:
            return
        incoming.tick(self._host.now_ms)
        if isinstance(chunk, SnapshotBlock):
            is_written = self._write_block(incoming, chunk)
        else:
            is_written = self._write_chunk(incoming, chunk)
        if incoming.is_corrupt:
            self._answer(incoming, incoming.refusal())
            self._abandon(chunk.target)
        elif is_written:
            self._host.lifecycle.partial_snapshots.used(chunk.target, self._host.now_ms)
            if incoming.complete:
                self._install(incoming)
            elif self._engine_backlogged:
                self._uncredited.add(chunk.target)
            else:
                self._answer(incoming, incoming.credit())

    def _write_block(self, incoming: SnapshotReceiver, message: SnapshotBlock) -> bool:
        """Add the block's rows to the turn's batch if the stream accepts it, and return whether it does."""
        block, effects = incoming.receive_block(message), self._host.effects
        if block is not None:
            effects.blocks += (write_block(effects.changes, incoming.space, block),)
        return block is not None

    def _write_chunk(self, incoming: SnapshotReceiver, chunk: SnapshotChunk) -> bool:
        """Do the same for a chunk. Its new users' rows go to files too."""
        replaces, effects = not incoming.has_compared_all, self._host.effects
        changes = incoming.receive(chunk, self._host.rows)
        if changes is None:
            return False
        effects.changes.update(changes)
        if incoming.offer.shard:  # the coordinators' group has no users' rows
            effects.changes.update(derived_entries(changes.items(), replaces=replaces))
            keys = [key for kind, key, _ in chunk.rows if kind == DATA]
            if keys and not replaces:
                effects.blocks += (WrittenBlock(row_key(incoming.space, keys[0]), row_key(incoming.space, keys[-1])),)
        return True

    def _receiver_of(self, message: StreamPart) -> SnapshotReceiver | None:
        """Return the receiver of the message's stream, or None if the stream or its partial snapshot has ended.

        The sender of an unknown stream is notified.
        """
        incoming = self._incoming.get(message.target)
        if incoming is None or incoming.offer.stream != message.stream:
            self._reject_unknown(message)
            return None
        return incoming if self._host.lifecycle.partial_snapshots.has(message.target, incoming.space) else None

    def _reject_unknown(self, chunk: StreamPart) -> None:
        """Notify the sender of an unknown stream, for example after a restart, so that it starts another one at once.

        A late chunk of a finished stream is harmless: the sender learns from a heartbeat how far this log reaches.
        """
        hosted = self._host.lifecycle.replica(chunk.target)
        if hosted is None or hosted.installing:
            return
        membership = hosted.replica.membership
        known = (one for one in (*membership.voters, *membership.learners) if one.replica == chunk.sender)
        sender = next(known, Member(chunk.sender, NodeId(""), 0))
        self._host.send(sender, SnapshotInstalled(chunk.target, chunk.sender, chunk.stream, False, 0))

    def _install(self, incoming: SnapshotReceiver) -> None:
        offer = incoming.offer
        del self._incoming[offer.target]
        hosted = self._host.lifecycle.replica(offer.target)
        if hosted is None or hosted.installing:
            self._drop(incoming)
            return
        # The replica may have caught up through the log meanwhile. The reset record of a snapshot would then void later
        # entries that are acknowledged (rule 21).
        if not self._host.activate(hosted).wants_snapshot(EntryId(offer.index, offer.index_term)):
            self._drop(incoming)
            self._answer(incoming, incoming.refusal())
            return
        done = incoming.installed()
        create_skipped_child(self._host.lifecycle, hosted, offer)
        self._host.lifecycle.install(
            hosted, offer, incoming.merging, incoming.space, lambda: self._answer(incoming, done)
        )

    def _suspend(self, replica: ReplicaId) -> None:
        """End a stream, but keep its rows: another stream can resume."""
        brought = self._incoming.pop(replica).merge_space
        if brought:
            self._host.lifecycle.drop_space(brought)

    def _abandon(self, replica: ReplicaId) -> None:
        """End a stream and delete its rows."""
        self._drop(self._incoming.pop(replica))

    def _drop(self, incoming: SnapshotReceiver) -> None:
        """Delete the stream's rows. If its partial snapshot has ended, they are deleted already, or in use."""
        replica = incoming.offer.target
        if self._host.lifecycle.partial_snapshots.has(replica, incoming.space):
            self._host.lifecycle.drop_partial_snapshot(replica)
        if incoming.merge_space:
            self._host.lifecycle.drop_space(incoming.merge_space)

    def _answer(self, incoming: SnapshotReceiver, message: SnapshotCredit | ResumeCredit | SnapshotInstalled) -> None:
        self._reply(incoming.offer, message)

    def _reply(self, offer: SnapshotOffer, message: SnapshotCredit | ResumeCredit | SnapshotInstalled) -> None:
        for member in (*offer.info.membership.voters, *offer.info.membership.learners):
            if member.replica == offer.sender:
                self._host.send(member, message)

    def _bulk(self, member: Member, message: SnapshotMessage) -> None:
        self.worked = True
        if isinstance(message, SnapshotOffer) and self._merging[message.stream] != MergeState():
            message = MergeSnapshotOffer(message, self._merging[message.stream])
        self._host.effects.bulk.setdefault((member.node, member.incarnation), []).append(message)


def _may_apply_split[M: StateMachine](hosted: LocalReplica[M], member: Member, now_ms: int) -> bool:
    """Whether the voter may still create its replica by applying the split. Then it needs no snapshot."""
    replica = hosted.replica
    is_new = replica.start == FIRST and now_ms - hosted.since_ms < _SPLIT_APPLY_MS
    return is_new and find(replica.membership, member.replica) in replica.membership.voters
