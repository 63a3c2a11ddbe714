"""Counts the memory of the gateway that the scripts of one execution use."""

from typing import Final

from zkv.gateway.redis.commands.scripts.messages import ITEM_BYTES
from zkv.gateway.redis.model.collections import Collection, Value
from zkv.gateway.redis.model.large_strings import LargeString
from zkv.gateway.redis.model.store import RowAddress
from zkv.gateway.redis.model.view import View

_KEY_BYTES: Final = 500  # of a key in a view, without its name and value


class ViewMemory:
    """`bytes`: an estimate of the keys, changes, messages and results."""

    def __init__(self, view: View) -> None:
        self.bytes = 0
        self._view = view
        self._keys = 0
        self._sizes: dict[RowAddress, int] = {}

    def with_rows(self) -> int:
        """`bytes` and the rows that were read."""
        return self.bytes + self._view.row_bytes

    def count(self, words: list[bytes], *, keeps_words: bool) -> None:
        """A command has run. `keeps_words`: it can have added its arguments to a collection or to the messages."""
        view = self._view
        new_keys = view.key_count - self._keys
        self._keys += new_keys
        if new_keys or (keeps_words and not view.assigned):
            self.bytes += _KEY_BYTES * new_keys + ITEM_BYTES * len(words) + sum(map(len, words))
        for entry in view.assigned:  # a short command can make a large value, as SETRANGE and COPY do
            size = _changed_bytes(entry.value)
            self.bytes += size - self._sizes.get(entry.address, 0)
            self._sizes[entry.address] = size
        view.assigned.clear()


def _changed_bytes(value: Value | None) -> int:
    if isinstance(value, LargeString):
        return value.size
    if not isinstance(value, Collection):
        return len(value or b"")
    leaves = [leaf for one in value.lists for leaf in one.leaves.values() if leaf.is_changed]
    return sum([leaf.size - leaf.unloaded_bytes + ITEM_BYTES * leaf.count for leaf in leaves])
