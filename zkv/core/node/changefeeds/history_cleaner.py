"""Deletes the stored changes that no replica of this node can read any more.

Two replicas can read the changes of one space after a split. So the node decides for each space, and not a single
replica.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.work_budget import SEEK_UNITS
from zkv.core.shard import records
from zkv.core.shard.changefeed.records import APP_OFFSET, position_of
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES, KvReader, change_key, numbered_range
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId

_INTERVAL_MS: Final = 5_000
_STEP_SPACES: Final = 32

SequenceId = tuple[int, int]  # the space, and the offset of the versions; see ChangeSequence


class HistoryCleaner:
    """Checks the stored changes of one node at intervals, and deletes those that are not needed."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._due_ms = 0
        self._stored: dict[SequenceId, int] = {}  # the first version of each one that the present check has found

    def run(self) -> None:
        """Delete what is not needed. Called at the start of a turn, when the engine has exactly the applied entries.

        A snapshot that is being received fills its own space, and perhaps a later one, which no record names yet.
        """
        host, lifecycle = self._host, self._host.lifecycle
        if host.now_ms < self._due_ms or not host.budget.allows(host.now_ms):
            return
        start = _end_of(*max(self._stored)) if self._stored else change_key(0, b"")
        found = dict(islice(_first_versions(host.rows, start), _STEP_SPACES))
        host.budget.spend("history", SEEK_UNITS * (len(found) + 1), host.now_ms)
        self._stored.update(found)
        if len(found) == _STEP_SPACES:
            return
        stored, self._stored, self._due_ms = self._stored, {}, host.now_ms + _INTERVAL_MS
        if not stored or lifecycle.pending_split_children or self._needs_all(stored):
            return
        unneeded = self._unneeded_versions()
        host.budget.spend("history", len(unneeded), host.now_ms)
        received = min([one.space for _, one in lifecycle.partial_snapshots.items()], default=lifecycle.next_space)
        for (space, offset), first in stored.items():
            if (space, offset) not in unneeded:
                host.effects.delete_later += [numbered_range(b"p", space)] if space < received else []
            elif first <= unneeded[space, offset]:
                end = change_key(space, position_of(offset + unneeded[space, offset] + 1))
                host.effects.delete_later.append((change_key(space, position_of(offset)), end))

    def _needs_all(self, stored: dict[SequenceId, int]) -> bool:
        """Whether the running replicas need the first change of each sequence. Then no record must be read."""
        needed: set[SequenceId] = set()
        for hosted in self._host.hosted.values():
            if hosted.machine is None or hosted.installing:
                continue
            history = hosted.machine.history
            for sequence in history.sequences:
                if stored.get((history.space, sequence.offset), 0) > sequence.dropped:
                    needed.add((history.space, sequence.offset))
        return len(needed) == len(stored)

    def _unneeded_versions(self) -> dict[SequenceId, int]:
        """For both sequences of each space that a replica reads: up to which version no replica needs the changes."""
        unneeded: dict[SequenceId, int] = {}
        for key, value in self._host.rows.scan(b"d", b"e"):
            hosted = self._host.lifecycle.by_replica.get(ReplicaId(int.from_bytes(key[1:], "big")))
            machine = hosted.machine if hosted is not None and not hosted.installing else None
            if machine is None:  # the replica is being created or installed
                record, dropped = records.decode_replica_record(value), {0: 0, APP_OFFSET: 0}
                spaces, copying = (
                    [record.sessions or record.space, *(space for space, _ in record.older)],
                    record.merging,
                )
            else:
                history, copying = machine.history, machine.merging.state
                spaces = [history.space, *(space for space, _ in history.older)]
                dropped = {0: machine.counter, APP_OFFSET: machine.counter}
                dropped |= {one.offset: one.dropped for one in history.sequences}
            for offset, version in dropped.items():
                for space in spaces:
                    unneeded[space, offset] = min(version, unneeded.get((space, offset), version))
                if copying.copying is not None:
                    unneeded[copying.copying.space, offset] = 0
        return unneeded


def _first_versions(rows: KvReader, start: bytes) -> Iterator[tuple[SequenceId, int]]:
    """The sequences with stored changes from the engine key `start` on, and the version of the first change of each."""
    while (found := next(iter(rows.scan(start, b"q")), None)) is not None:
        key = found[0]
        space = int.from_bytes(key[1:SPACE_BYTES], "big")
        number = int.from_bytes(key[SPACE_BYTES : SPACE_BYTES + VERSION_BYTES], "big")
        offset = number & APP_OFFSET
        yield (space, offset), number - offset
        start = _end_of(space, offset)


def _end_of(space: int, offset: int) -> bytes:
    return change_key(space + 1, b"") if offset else change_key(space, position_of(APP_OFFSET))
