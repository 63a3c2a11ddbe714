"""Elements of collections that are larger than MEMBER_BYTES_MAX, and so are not loaded as a whole.

Each is alone in a leaf, whose row has the usual format. The reader of that row skips such a string, and puts a
LargeElement in its place, which names its bytes in the row. No sort key is that large, so searches never compare one.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from zkv.documents.meter import each
from zkv.gateway.redis.model.large_strings import LargeElement, LargeString, Span
from zkv.gateway.redis.protocol import limits

# The first bytes of values in msgpack, with the number of bytes that follow: a length, or the value.
_STRINGS: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4}
_ARRAYS: Final = {0xDC: 2, 0xDD: 4} | dict.fromkeys(range(0x90, 0xA0), 0)
_NUMBERS: Final = {0xCA: 4, 0xCB: 8} | {0xCC + place: 1 << place % 4 for place in range(8)}


def loaded_bytes_max() -> int:
    """Return the length above which an element is not loaded as a whole, but transferred in pieces."""
    return max(limits.MEMBER_BYTES_MAX, limits.PIECE_BYTES)


class LeafReader:
    """Decodes a leaf in pieces. `load` returns the bytes of a piece, or raises MissingContent."""

    def __init__(self, row: Span, load: Callable[[LargeString], bytes]) -> None:
        self._row = row
        self._load = load
        self._at = 0
        self._start, self._piece = 0, row.row.first

    def value(self, depth: int = 0) -> Any:
        """Decode the next value. The first call returns the list of all items, in the form of `decode_page`."""
        first = self._take(1)
        if first[0] in _ARRAYS:
            count = self._length(_ARRAYS[first[0]]) if _ARRAYS[first[0]] else first[0] & 0x0F
            parts = [self.value(depth + 1) for _ in each(range(count))]
            return tuple(parts) if depth == 1 else parts
        if first[0] not in _STRINGS:
            return msgspec.msgpack.decode(first + self._take(_NUMBERS.get(first[0], 0)))
        length = self._length(_STRINGS[first[0]])
        if length <= loaded_bytes_max():
            return self._take(length)
        self._at += length
        return LargeElement([self._row._replace(start=self._at - length, end=self._at)])

    def _length(self, size: int) -> int:
        return int.from_bytes(self._take(size), "big")

    def _take(self, size: int) -> bytes:
        start, end, row = self._at, self._at + size, self._row.row
        if size and end > self._start + len(self._piece):
            self._start = start - start % row.piece_bytes
            wanted = self._row._replace(start=self._start, end=min(end + -end % row.piece_bytes, row.size))
            self._piece = self._load(LargeString([wanted]))
        self._at = end
        return self._piece[start - self._start : end - self._start]


def unloaded_bytes(item: object) -> int:
    """Return the total length of the LargeElements in an item or a list of items. Other strings count as 0."""
    if isinstance(item, tuple | list):
        return sum(map(unloaded_bytes, item))
    return len(item) if isinstance(item, LargeElement) else 0


def with_large_elements(item: Any, part: int | None) -> Any:
    """Return the item with a LargeElement in place of each long string, so that no execution counts its memory.

    `part` is the index of the item's field to convert. With None, all fields are converted.
    """
    if isinstance(item, bytes):
        return LargeElement([item]) if len(item) > loaded_bytes_max() else item
    if part is None:
        return [with_large_elements(one, None) for one in item]
    return (*item[:part], with_large_elements(item[part], None), *item[part + 1 :])


def shown_elements(reply: Any, shown: Callable[[LargeElement], object]) -> Any:
    """A copy of a reply, with the result of `shown` for each large element."""
    if isinstance(reply, dict):
        return {key: shown_elements(one, shown) for key, one in each(reply.items())}
    if isinstance(reply, tuple | list):
        return type(reply)([shown_elements(one, shown) for one in each(reply)])
    return shown(reply) if isinstance(reply, LargeElement) else reply
