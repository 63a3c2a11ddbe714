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
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES, KvReader, change_key, numbered_range
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ReplicaId

_INTERVAL_MS: Final = 5_000
_STEP_SPACES: Final = 32


class HistoryCleaner:
    """Checks the stored changes of one node at intervals, and deletes those that are not needed."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._due_ms = 0
        self._stored: dict[int, int] = {}  # the first version of each space that the present check has found

    def run(self) -> None:
        """Delete what is not needed. Called at the start of a turn, when the engine has exactly the applied entries.

        A snapshot that is being received fills its own space, and perhaps a later one, which no record names yet.
        """
        host, lifecycle = self._host, self._host.lifecycle
        if host.now_ms < self._due_ms or not host.budget.allows(host.now_ms):
            return
        found = dict(islice(_first_versions(host.rows, max(self._stored, default=-1) + 1), _STEP_SPACES))
        host.budget.spend("history", SEEK_UNITS * (len(found) + 1), host.now_ms)
        self._stored.update(found)
        if len(found) == _STEP_SPACES:
            return
        stored, self._stored, self._due_ms = self._stored, {}, host.now_ms + _INTERVAL_MS
        if not stored or lifecycle.pending_split_children:
            return
        unneeded = self._unneeded_versions()
        host.budget.spend("history", len(unneeded), host.now_ms)
        received = min([one.space for _, one in lifecycle.partial_snapshots.items()], default=lifecycle.next_space)
        for space, first in stored.items():
            if space not in unneeded:
                host.effects.delete_later += [numbered_range(b"p", space)] if space < received else []
            elif first <= unneeded[space]:
                end = change_key(space, position_of(unneeded[space] + 1))
                self._host.effects.delete_later.append((change_key(space, b""), end))

    def _unneeded_versions(self) -> dict[int, int]:
        """For each space that a replica reads: up to which version none of its replicas needs the changes."""
        unneeded: dict[int, int] = {}
        for key, value in self._host.rows.scan(b"d", b"e"):
            hosted = self._host.lifecycle.by_replica.get(ReplicaId(int.from_bytes(key[1:], "big")))
            machine = hosted.machine if hosted is not None and not hosted.installing else None
            if machine is None:  # the replica is being created or installed
                record, dropped = records.decode_replica_record(value), 0
                spaces, copying = (
                    [record.sessions or record.space, *(space for space, _ in record.older)],
                    record.merging,
                )
            else:
                history, copying = machine.history, machine.merging.state
                spaces = [history.space, *(space for space, _ in history.older)]
                dropped = history.dropped if history.keep_ms else machine.counter
            for space in spaces:
                unneeded[space] = min(dropped, unneeded.get(space, dropped))
            if copying.copying is not None:
                unneeded[copying.copying.space] = 0
        return unneeded


def _first_versions(rows: KvReader, first_space: int) -> Iterator[tuple[int, int]]:
    """The spaces from `first_space` on with stored changes, and the version of the first one of each."""
    start = change_key(first_space, b"")
    while (found := next(iter(rows.scan(start, b"q")), None)) is not None:
        key = found[0]
        space = int.from_bytes(key[1:SPACE_BYTES], "big")
        yield space, int.from_bytes(key[SPACE_BYTES : SPACE_BYTES + VERSION_BYTES], "big")
        start = numbered_range(b"p", space)[1]
