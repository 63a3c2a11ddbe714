"""Strings that are too large for one row. Commands cut, join and move them without loading their content."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from zkv.core.shard.large_values.messages import LargeValue
from zkv.gateway.redis.model.row_addresses import RowAddress
from zkv.gateway.redis.protocol import limits

HEADER_BYTES: Final = 9  # of a metadata row: the type and the time of expiry
_SPAN_BYTES: Final = 200  # the memory of a part, besides its content
_JOINED_BYTES: Final = 16 * 1024  # shorter neighbours become one part
_ZEROS_BYTES: Final = 1024 * 1024


class Span(NamedTuple):
    """The bytes [start, end) of a stored or uploaded row, which begins with the type and the time of expiry."""

    address: RowAddress
    row: LargeValue
    start: int
    end: int

    def pieces(self) -> Iterator["Span"]:
        """Divide the span at the borders of the stored pieces."""
        size = self.row.piece_bytes
        for first in range(self.start - self.start % size, self.end, size):
            yield self._replace(start=max(first, self.start), end=min(first + size, self.end))


class Zeros(NamedTuple):
    """A run of zero bytes, which needs no memory."""

    length: int


Part = bytes | Span | Zeros


class LargeString:
    """A string that is described by its parts: bytes in memory, spans of stored rows, and runs of zeros.

    `len` is the length of the string, and `size` is the memory of the parts.
    """

    name: Final = "string"
    is_empty: Final = False

    def __init__(self, parts: Iterable[Part]) -> None:
        self.parts: list[Part] = []
        for part in filter(_length, parts):
            last = self.parts[-1] if self.parts else None
            if isinstance(part, bytes) and isinstance(last, bytes) and len(last) + len(part) <= _JOINED_BYTES:
                self.parts[-1] = last + part
            else:
                self.parts.append(part)
        self._length = sum(map(_length, self.parts))
        self.size = sum([_SPAN_BYTES + (len(part) if isinstance(part, bytes) else 0) for part in self.parts])

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, wanted: slice) -> "LargeString":
        start, end, _ = wanted.indices(self._length)
        parts: list[Part] = []
        for part in self.parts:
            length = _length(part)
            if max(start, 0) < min(end, length):
                parts.append(_cut(part, max(start, 0), min(end, length)))
            start, end = start - length, end - length
        return LargeString(parts)

    def own_row(self, address: RowAddress) -> LargeValue | None:
        """Return the stored row at this address if the string is exactly its content, and otherwise None."""
        only = self.parts[0] if len(self.parts) == 1 else None
        return only.row if isinstance(only, Span) and only == _whole(address, only.row) else None

    def pieces(self) -> Iterator[bytes | Span]:
        """Yield the string in order: bytes for parts in memory and for zeros, and a span for each stored piece."""
        for part in self.parts:
            if isinstance(part, Span):
                yield from part.pieces()
            elif isinstance(part, Zeros):
                yield from (bytes(min(left, _ZEROS_BYTES)) for left in range(part.length, 0, -_ZEROS_BYTES))
            else:
                yield part


class LargeElement(LargeString):
    """An element of a list, or a value of a hash or a stream, that is not in memory. See `large_elements`."""


class CopiedString(LargeString):
    """A string in the reply of a write, whose commit can delete it. So `parts` is pointed at a copy beforehand."""


String = bytes | LargeString


class Received(bytes):
    """Stands for a large argument that was uploaded while it arrived. Its own bytes only describe it, for MONITOR.

    `string` is the uploaded value. It is None if the upload has failed, and then `refusal` is the reply of the command.
    """

    string: String | None = None
    refusal = ""


def stored_string(address: RowAddress, row: LargeValue) -> LargeString:
    """Return a LargeString that refers to the content of a large row, after its header. Nothing is loaded."""
    return LargeString([_whole(address, row)])


def string_of(argument: bytes) -> String:
    """Return the uploaded string if the argument is a `Received` placeholder, and otherwise the argument itself."""
    if not isinstance(argument, Received):
        return argument
    assert argument.string is not None, "the session refuses the command"
    return argument.string


def joined(*strings: String | Zeros) -> String:
    """Concatenate strings. The result is bytes if it fits into a row and has no stored part."""
    parts: Sequence[Part] = [part for one in strings for part in (one.parts if isinstance(one, LargeString) else [one])]
    if sum(map(_length, parts)) > limits.PIECE_BYTES or any(isinstance(part, Span) for part in parts):
        return LargeString(parts)
    return b"".join([part if isinstance(part, bytes) else bytes(_length(part)) for part in parts])


def _whole(address: RowAddress, row: LargeValue) -> Span:
    return Span(address, row, HEADER_BYTES, row.size)


def _length(part: Part) -> int:
    if isinstance(part, Span):
        return part.end - part.start
    return part.length if isinstance(part, Zeros) else len(part)


def _cut(part: Part, start: int, end: int) -> Part:
    if isinstance(part, Span):
        return part._replace(start=part.start + start, end=part.start + end)
    return Zeros(end - start) if isinstance(part, Zeros) else part[start:end]


class LargeWrite(NamedTuple):
    """The write of a string or page in pieces. `header` has the first bytes of its row. `ttl_ms` is 0 without a TTL."""

    address: RowAddress
    header: bytes
    string: LargeString
    ttl_ms: int
