"""Takes the replies of DEL from its commit, so that keys can expire, be evicted or be set during a large deletion.

This applies to executions that consist of DEL and UNLINK, because none of their writes depends on a reply. The commit
requires only that each key is a string or absent, and reports which of the two it was.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.commands import Delete
from zkv.documents.meter import each
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.model.row_store import ANY_STRING, STRING_OR_ABSENT, WAS_ABSENT, Placed, RowAddress
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol.replies import Reply

_COMMANDS: Final = ("del", "unlink")


def only_deletes(batch: CommandBatch) -> bool:
    """Whether a batch consists of DEL and UNLINK, and has no watched keys."""
    return not batch.watched and all(call.command.name in _COMMANDS for call in batch.calls)


def is_counted_by_commit(working_set: WorkingSet) -> bool:
    """Whether a run that only deletes can use DeletionCounts. The event `del` depends on which keys exist."""
    return working_set.deletes_many and (working_set.events is None or "g" not in working_set.events.flags)


class DeletionCounts:
    """The `conditions` and `writes` of such a commit. The caller deletes the run's expired keys before it."""

    def __init__(self, used: UsedRows, working_set: WorkingSet, writes: Sequence[Placed]) -> None:
        self.conditions = {**working_set.conditions(), **dict.fromkeys(working_set.expired, 0)}
        self.writes = [*writes]
        self._counted: dict[RowAddress, bool] = {}  # whether the run has found the key
        self._corrections: dict[RowAddress, int] = {}
        writable = {database for database, _ in writes}  # the run has checked the rights for these
        for address, version in each(self.conditions.items()):
            if version == ANY_STRING:
                self._counted[address] = True
            elif not version and address in used.loaded and address.database in writable:
                self._counted[address] = False
                self.writes.append((address.database, Delete(address.key)))
        self.conditions |= dict.fromkeys(self._counted, STRING_OR_ABSENT)

    def committed(self, versions: Sequence[int]) -> None:
        """Note the keys that the commit has found otherwise than the run. `versions` is the result of the commit."""
        for (database, write), version in zip(each(self.writes), versions, strict=True):
            if isinstance(write, Delete):
                address, was_absent = RowAddress(database, write.key), version == WAS_ABSENT
                if self._counted.get(address) == was_absent:
                    self._corrections[address] = -1 if was_absent else 1

    def correct(self, batch: CommandBatch, replies: list[Reply]) -> None:
        """Correct the replies of the next batch. A key counts for the first command that names it."""
        for place, reply in enumerate(each(replies)):
            if self._corrections and isinstance(reply, int):
                call = batch.calls[place]
                addresses = [RowAddress(call.database, metadata_key(key)) for key in each(call.arguments)]
                replies[place] = reply + sum([self._corrections.pop(address, 0) for address in addresses])
