"""Counts the memory of the gateway that the scripts of one execution use."""

from typing import Final

from zkv.gateway.redis.commands.scripts.messages import ITEM_BYTES
from zkv.gateway.redis.model.collections import Collection, Value
from zkv.gateway.redis.model.large_strings import LargeString
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.working_set import WorkingSet

_KEY_BYTES: Final = 500  # of a key in a working set, without its name and value


class WorkingSetMemory:
    """Estimates in `bytes` the memory of the keys, changes, messages and results of the scripts of one run."""

    def __init__(self, working_set: WorkingSet) -> None:
        self.bytes = 0
        self._working_set = working_set
        self._keys = 0
        self._sizes: dict[RowAddress, int] = {}

    def with_rows(self) -> int:
        """Return `bytes` plus the size of the rows that were read."""
        return self.bytes + self._working_set.row_bytes

    def count(self, words: list[bytes], *, keeps_words: bool) -> None:
        """Add to `bytes` the memory of the new keys and values of a command that has just run with these `words`.

        `keeps_words` says that the command can have kept its arguments in a collection or a message.
        """
        working_set = self._working_set
        new_keys = working_set.key_count - self._keys
        self._keys += new_keys
        if new_keys or (keeps_words and not working_set.assigned):
            self.bytes += _KEY_BYTES * new_keys + ITEM_BYTES * len(words) + sum(map(len, words))
        for entry in working_set.assigned:  # a short command can make a large value, as SETRANGE and COPY do
            size = _changed_bytes(entry.value)
            self.bytes += size - self._sizes.get(entry.address, 0)
            self._sizes[entry.address] = size
        working_set.assigned.clear()


def _changed_bytes(value: Value | None) -> int:
    if isinstance(value, LargeString):
        return value.size
    if not isinstance(value, Collection):
        return len(value or b"")
    leaves = [leaf for one in value.lists for leaf in one.leaves.values() if leaf.is_changed]
    return sum([leaf.size - leaf.unloaded_bytes + ITEM_BYTES * leaf.count for leaf in leaves])
