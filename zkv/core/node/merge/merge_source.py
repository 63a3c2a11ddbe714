"""The source of a merge: it is frozen, sends its rows to the target, and acts on the outcome (rule 23).

Each chunk is read from its start key, so no iterator stays open between two chunks. A frozen shard does not change:
every replica that has applied the freeze has the same rows after that key.
"""

from collections.abc import Callable, Iterator, Set
from itertools import chain
from typing import Final

from zkv import limits
from zkv.core.log_lines import warning
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.merge.merge_peers import MergePeers
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.expiry.merged_rows import shifted
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, numbered_range
from zkv.core.shard.merge.entries import (
    CopiedRow,
    Merge,
    MergeCursor,
    PrepareMerge,
    RollbackMerge,
    encode,
    outcome_may_be_unknown,
    source_reject_reason,
)
from zkv.core.shard.merge.messages import (
    FetchMergeChunk,
    MergeChunkReply,
    MergeOutcome,
    MergeOutcomeRequest,
    MergeRejected,
)
from zkv.core.shard.recovery import counter_step
from zkv.core.shard.resumable_scan import ResumableScan
from zkv.core.shard.space_map import read_slice, scan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.core.snapshot.row_stream import CHANGE, DATA, SESSION
from zkv.ids import NodeId, ReplicaId, ShardId

OUTCOME_RETRY_MS: Final = 250
_NEVER_MS: Final = -(10**15)
_ROW_OVERHEAD_BYTES = 16


def read_merge_chunk(
    machine: ShardStateMachine, rows: KvReader, after: MergeCursor
) -> tuple[tuple[CopiedRow, ...], bool]:
    """The rows, sessions and kept changes that follow `after`: at most one chunk. Also returns whether it is the last.

    They come in this order. Their expiry times are remaining times (`merged_rows`). A chunk also ends at
    `last_of_slice`, and can then be empty.
    """
    found: list[CopiedRow] = []
    size, last_key = 0, last_of_slice(machine, after)
    for stored, value in _state_after(machine, rows, after, last_key):
        size += len(stored) + len(value) + _ROW_OVERHEAD_BYTES
        if found and size > limits.SNAPSHOT_CHUNK_BYTES:
            return shifted(found, -machine.expirations.clock_ms), False
        found.append((stored[:1], stored[SPACE_BYTES:], value))
    return shifted(found, -machine.expirations.clock_ms), not last_key


def last_of_slice(machine: ShardStateMachine, after: MergeCursor) -> bytes:
    """The last partition key that a chunk after this cursor reads, if many deleted rows follow; otherwise empty."""
    (kind, key), own = after, machine.descriptor
    if kind in (SESSION, CHANGE):
        return b""
    stop = machine.rows.tombstones.slice_end(key if kind == DATA else own.start, own.end)
    return stop if stop != own.end else b""


def _state_after(
    machine: ShardStateMachine, rows: KvReader, after: MergeCursor, last_key: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """The state of the shard after the cursor, by engine key. With `last_key`, only the rows up to that one."""
    kind, key = after
    following = key + b"\0"
    if kind == CHANGE:
        return machine.kept_changes(following)
    first, end = numbered_range(SESSION, machine.session_space)
    if kind == SESSION:
        ranges = [(first + following, end)]
    else:
        start = following if kind == DATA else machine.descriptor.start
        if last_key:
            return scan(rows, machine.spaces.ranges(start, last_key + b"\0"))
        ranges = [*machine.spaces.ranges(start, machine.descriptor.end), (first, end)]
    return chain(scan(rows, ranges), machine.kept_changes())


SLICE_ROWS: Final = 1_000  # 1 to 2 ms


class MergeSizeCheck:
    """Adds up the rows of a merge's source in slices, until the size limit of the merge is exceeded."""

    def __init__(self, rows: KvReader, source: ShardStateMachine, merge: Merge) -> None:
        self.number = merge.number
        self._rows: ResumableScan | None = ResumableScan(rows, source.row_ranges(), source.rows.tombstones)
        self._rest = chain(rows.scan(*numbered_range(SESSION, source.session_space)), source.kept_changes())
        self._bytes_left = merge.bytes_max

    def step(self) -> bool | None:
        """Add the next slice. Returns whether the source is small enough, or None while that is not known."""
        slice_rows, is_more = self._rows.read(SLICE_ROWS) if self._rows is not None else ([], False)
        if not is_more:
            self._rows, (rest, is_more) = None, read_slice(self._rest, SLICE_ROWS)
            slice_rows += rest
        self._bytes_left -= sum([len(key) + len(value) for key, value in slice_rows])
        if self._bytes_left < 0:
            return False
        return None if is_more else True


class MergeSource:
    """The local replicas of shards that are merged into others.

    `target_outcome` asks the local replica of the target how a merge ended; None: this node does not know.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        peers: MergePeers,
        pace: RateLimiter,
        target_outcome: Callable[[MergeOutcomeRequest], bool | None],
    ) -> None:
        self._host = host
        self._peers = peers
        self._pace = pace
        self._target_outcome = target_outcome
        self._requests: dict[ShardId, tuple[FetchMergeChunk, NodeId]] = {}  # the last one, until the shard is frozen
        self._size_checks: dict[ShardId, MergeSizeCheck] = {}
        self._passed: dict[ShardId, tuple[FetchMergeChunk, MergeCursor]] = {}  # a request has no rows up to there
        self._outcome_requested_ms: dict[ShardId, int] = {}
        self._released: dict[ReplicaId, int] = {}  # frozen for a merge that its target has aborted

    def requested_shards(self) -> Set[ShardId]:
        """Shards with a merge request that are not frozen yet. Removes shards without a local replica."""
        hosted = self._host.hosted
        if self._requests:
            self._requests = {shard: asked for shard, asked in self._requests.items() if shard in hosted}
            self._size_checks = {shard: check for shard, check in self._size_checks.items() if shard in self._requests}
        if self._passed:
            self._passed = {shard: passed for shard, passed in self._passed.items() if shard in hosted}
        if self._released:
            held = {one.replica.id for one in hosted.values()}
            self._released = {replica: merge for replica, merge in self._released.items() if replica in held}
        return self._requests.keys()

    def advance(self, hosted: LocalReplica[ShardStateMachine], frozen: Merge | None) -> None:
        """Continue the merge of a shard that is frozen, or that a target has asked to freeze."""
        shard, replica = hosted.shard, hosted.replica
        if frozen is not None:
            if shard in self._requests:
                self.on_fetch(*self._requests.pop(shard))
            self._request_outcome(hosted, frozen)
        elif replica.role is Role.LEADER and shard in self._size_checks:
            self._check_size(hosted)
        elif replica.role is not Role.LEADER or not replica.has_pending_range_change:
            self._requests.pop(shard, None)  # the freeze entry was lost
            self._size_checks.pop(shard, None)

    def on_fetch(self, request: FetchMergeChunk, sender: NodeId) -> bool:
        """Handle the target's request for rows. Returns whether the caller must keep advancing this shard.

        If the shard is frozen for this merge, send the next chunk. Otherwise check its size, and then freeze it or
        reject the merge. Unless this node leads the shard, and no split or merge entry is unapplied, nothing begins.
        """
        merge = request.merge
        hosted = self._host.hosted.get(merge.source)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            return False
        machine, replica = hosted.machine, self._host.activate(hosted)
        frozen = machine.merging.state.frozen
        if counter_step(merge.members, machine.descriptor.membership):  # earlier chunks may not fit its state now
            self._peers.send(sender, MergeRejected(merge.target, merge.number, "an operator has recovered the source"))
            return False
        if frozen is not None and frozen.number == merge.number:
            if self._pace.can_send_priority:
                self._send_chunk(machine, request, sender)
            return True
        if replica.has_pending_range_change:
            return False
        reason = source_reject_reason(machine.descriptor, machine.merging.state, merge)
        if reason:
            self._peers.send(sender, MergeRejected(merge.target, merge.number, reason))
            return False
        check = self._size_checks.get(hosted.shard)
        if check is None or check.number != merge.number:
            self._size_checks[hosted.shard] = MergeSizeCheck(self._host.rows, machine, merge)
        self._requests[hosted.shard] = (request, sender)
        self._check_size(hosted)
        if hosted.shard in self._size_checks:
            reply = MergeChunkReply(merge.target, merge.number, request.after, (), False, *machine.counters())
            self._peers.send(sender, reply)
        return True

    def _send_chunk(self, machine: ShardStateMachine, request: FetchMergeChunk, sender: NodeId) -> None:
        """Send the next chunk of rows to the target.

        Among many deleted rows, a chunk can be empty. It then only shows the target that the merge goes on, and the
        next turn reads the next slice.
        """
        merge = request.merge
        passed_for, after = self._passed.pop(merge.source, (None, request.after))
        after = after if passed_for == request else request.after
        rows, last = read_merge_chunk(machine, self._host.rows, after)
        if not rows and not last:
            self._passed[merge.source] = (request, (DATA, last_of_slice(machine, after)))
            self._requests[merge.source] = (request, sender)
        self._pace.spend_priority(sum(len(key) + len(value) for _, key, value in rows))
        answer = MergeChunkReply(merge.target, merge.number, request.after, rows, last, *machine.counters())
        self._peers.send(sender, answer, bulk=True)

    def on_outcome(self, message: MergeOutcome) -> None:
        """The target has decided: delete the replica, or let its shard serve again."""
        hosted = self._host.hosted.get(message.source)
        machine = hosted.machine if hosted is not None and not hosted.installing else None
        frozen = machine.merging.state.frozen if machine is not None else None
        if hosted is None or frozen is None or frozen.number != message.number:
            return
        events = self._peers.events
        if message.committed:
            target = self._host.hosted.get(frozen.target)
            if target and target.machine and target.machine.descriptor.range_version <= frozen.target_version:
                return  # until its replica of the target has the rows, this node would have no copy of them
            events.append(f"shard {message.source}: merged into shard {frozen.target}; local replica deleted")
            self._host.lifecycle.destroy(hosted)
            return
        self._released[hosted.replica.id] = message.number
        if hosted.replica.role is Role.LEADER and not hosted.replica.has_pending_range_change:
            events.append(warning(f"shard {message.source}: merge aborted; the shard serves again"))
            self._host.activate(hosted).propose(EntryKind.FREEZE, encode(RollbackMerge(message.number)))

    def awaits_outcome(self, replica: ReplicaId) -> bool:
        """Whether only the merge's outcome may delete this frozen replica, not a command. If so, asks for it at once.

        This ends when the target has aborted the merge: the shard may have continued without this replica, and may be
        part of another shard by now. It also ends when the target may have dropped its record of the merge.
        """
        hosted, shard_map = self._host.lifecycle.replica(replica), self._peers.shard_map()
        machine = hosted.machine if hosted is not None else None
        frozen = machine.merging.state.frozen if machine is not None else None
        if hosted is None or frozen is None or shard_map is None or frozen.target not in shard_map.shards:
            return False
        if self._released.get(replica) == frozen.number:
            return False
        self._outcome_requested_ms[hosted.shard] = _NEVER_MS
        source = shard_map.shards.get(frozen.source)
        if source is None:
            return not outcome_may_be_unknown(shard_map.shards[frozen.target], frozen)
        return source.state != ShardState.DROPPING  # else the table is dropped, and the target with it

    def _check_size(self, hosted: LocalReplica[ShardStateMachine]) -> None:
        """Check the next slice. The shard is frozen only after all its rows were checked."""
        request, sender = self._requests[hosted.shard]
        is_small_enough = self._size_checks[hosted.shard].step()
        if is_small_enough is None:
            return
        if not is_small_enough:
            del self._requests[hosted.shard]
            reason = f"the source has more than {request.merge.bytes_max} bytes"
            self._peers.send(sender, MergeRejected(request.merge.target, request.merge.number, reason))
        elif self._host.activate(hosted).propose(EntryKind.FREEZE, encode(PrepareMerge(request.merge))) is None:
            return  # it waits for read caches; during a new check, they would get new leases
        del self._size_checks[hosted.shard]

    def _request_outcome(self, hosted: LocalReplica[ShardStateMachine], merge: Merge) -> None:
        now_ms = self._host.now_ms
        if now_ms - self._outcome_requested_ms.setdefault(hosted.shard, now_ms) < OUTCOME_RETRY_MS:
            return  # the target requests the first chunk as soon as the shard is frozen
        self._outcome_requested_ms[hosted.shard] = now_ms
        request = MergeOutcomeRequest(merge.target, merge.source, merge.number, merge.target_version)
        committed = self._target_outcome(request)
        if committed is None and self._is_target_gone(merge):
            committed = False
        if committed is not None:
            self.on_outcome(MergeOutcome(merge.source, merge.number, committed))
            return
        for node in self._peers.voters_of(merge.target, []):
            if node != self._peers.me:
                self._peers.send(node, request)

    def _is_target_gone(self, merge: Merge) -> bool:
        """Whether the map has the source but not the target: then the merge was aborted.

        The target was merged into another shard since. The coordinators allow that only after they have seen the
        outcome of this merge, so this replica was frozen by an old message.
        """
        shard_map = self._peers.shard_map()
        if shard_map is None or shard_map.version < merge.map_version:
            return False
        return merge.target not in shard_map.shards and merge.source in shard_map.shards
