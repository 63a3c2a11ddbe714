"""The merge state of one shard, changed only by log entries (rule 23).

It is the same on every replica, except for the node-local space of the copied rows. Copied rows become part of the
replica only with the commit. Copied sessions are also held in memory, because the commit may be applied in the same
turn as the last of them.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec import structs

from zkv.core.shard.derived.layout import derived_entries
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import VERSION_BYTES, WriteBatch, change_key, numbered_range, row_key, session_key
from zkv.core.shard.merge.entries import (
    MERGED_KEPT,
    BeginMerge,
    FinishMerge,
    MergeChunk,
    MergeProgress,
    MergeState,
    PrepareMerge,
    RollbackMerge,
    merged_descriptor,
    source_reject_reason,
    target_reject_reason,
)
from zkv.core.shard.metadata import is_metadata
from zkv.core.shard.records import SessionRecord, decode_session
from zkv.ids import ClientId

DATA = b"r"
SESSION = b"s"
CHANGE = b"p"

LoadSessions = Callable[[int], Iterator[tuple[ClientId, SessionRecord]]]  # space -> the sessions stored in it
LoadMetadata = Callable[[int], Iterator[tuple[bytes, bytes]]]  # space -> the metadata records stored in it


class MergeResult(NamedTuple):
    """What a committed merge adds: the source's rows are in `space`, from partition key `at` on."""

    at: bytes
    space: int
    counter: int
    floor: bytes
    sessions: dict[ClientId, SessionRecord]
    metadata: dict[bytes, bytes]


class MergeStateMachine:
    """The merge state of one replica. `drops` collects the engine ranges that the owner must delete."""

    def __init__(self, state: MergeState, load_sessions: LoadSessions, load_metadata: LoadMetadata) -> None:
        self.state = state
        self.drops: list[tuple[bytes, bytes]] = []
        absorbing = state.copying
        space = absorbing.space if absorbing is not None else 0
        self._sessions = dict(load_sessions(space)) if space else {}
        self._metadata = dict(load_metadata(space)) if space else {}

    def freeze(self, info: ShardDescriptor, entry: PrepareMerge | RollbackMerge) -> ShardDescriptor:
        """Freeze the source shard on a valid PrepareMerge, or unfreeze it on the RollbackMerge of that merge.

        Return the shard's descriptor. Unfreezing raises its range version.
        """
        frozen = self.state.frozen
        if isinstance(entry, PrepareMerge):
            if not source_reject_reason(info, self.state, entry.merge):
                self.state = structs.replace(self.state, frozen=entry.merge)
        elif frozen is not None and frozen.number == entry.number:
            self.state = structs.replace(self.state, frozen=None)
            return structs.replace(info, range_version=info.range_version + 1)
        return info

    def absorb(self, info: ShardDescriptor, entry: BeginMerge | MergeChunk, changes: WriteBatch) -> None:
        """Apply an entry of the target: the start of the merge, or copied rows."""
        if isinstance(entry, BeginMerge):
            if not target_reject_reason(info, self.state, entry.merge):
                self.state = structs.replace(self.state, copying=MergeProgress(entry.merge))
            return
        absorbing = self.state.copying
        is_next = absorbing is not None and absorbing.merge.number == entry.number and absorbing.reached == entry.after
        if absorbing is None or not is_next or absorbing.complete:
            return
        assert absorbing.space, "no space is assigned to the merge"
        for kind, key, value in entry.rows:
            if kind == CHANGE and key[VERSION_BYTES:] < absorbing.merge.at:
                continue  # not of the source (`ChangeHistory.scan`); a copy would have a wrong expiry time
            if kind == DATA:
                changes[row_key(absorbing.space, key)] = value
                changes.update(derived_entries([(row_key(absorbing.space, key), value)]))
            elif kind == CHANGE:
                changes[change_key(absorbing.space, key)] = value
            else:
                changes[session_key(absorbing.space, key)] = value
                if is_metadata(key):
                    self._metadata[key] = value
                else:
                    self._sessions[ClientId(key)] = decode_session(value)
        reached = entry.rows[-1][:2] if entry.rows else absorbing.reached
        size = absorbing.size + sum(len(key) + len(value) for _, key, value in entry.rows)
        absorbing = structs.replace(absorbing, reached=reached, size=size)
        if entry.last:
            absorbing = structs.replace(absorbing, complete=True, counter=entry.counter, floor=entry.floor)
        self.state = structs.replace(self.state, copying=absorbing)

    def copied_record(self, key: bytes) -> bytes | None:
        """Return a metadata record of the source, once it is copied."""
        return self._metadata.get(key)

    def give_space(self, new_space: Callable[[], int]) -> bool:
        """Assign a space for the copied rows after BeginMerge. Returns whether one was needed."""
        absorbing = self.state.copying
        if absorbing is None or absorbing.space:
            return False
        self.state = structs.replace(self.state, copying=structs.replace(absorbing, space=new_space()))
        return True

    def settle(self, info: ShardDescriptor, outcome: FinishMerge) -> tuple[ShardDescriptor, MergeResult | None]:
        """Apply the outcome to the target. Returns its new descriptor, and what a commit adds."""
        absorbing = self.state.copying
        is_this = absorbing is not None and absorbing.merge.number == outcome.number
        if info.range_version != outcome.target_version or self.state.frozen is not None:
            return info, None
        if outcome.committed:
            if absorbing is None or not is_this or not absorbing.complete:
                return info, None
            merged = (*self.state.merged, outcome.number)[-MERGED_KEPT:]
            sessions, metadata = self._sessions, self._metadata
            self._reset(MergeState(merged=merged), numbered_range(b"s", absorbing.space))
            return merged_descriptor(info, absorbing.merge), MergeResult(
                absorbing.merge.at, absorbing.space, absorbing.counter, absorbing.floor, sessions, metadata
            )
        if absorbing is not None and not is_this:
            return info, None
        if absorbing is not None:
            kinds = (numbered_range(kind, absorbing.space) for kind in (b"r", b"s"))
            self._reset(structs.replace(self.state, copying=None), *kinds)
        return structs.replace(info, range_version=info.range_version + 1), None

    def _reset(self, state: MergeState, *drops: tuple[bytes, bytes]) -> None:
        self._sessions, self._metadata = {}, {}
        self.drops += drops
        self.state = state
