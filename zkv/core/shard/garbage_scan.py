"""The scan by which the sweeper of a Redis gateway looks for garbage."""

from typing import Final, NamedTuple

import msgspec

from zkv.core.shard.commands import Count, ScanGroup

_ROW_BYTES: Final = 200  # reading a row costs about as much as reading this many further bytes


class ScanGarbage(ScanGroup, tag=166, frozen=True, gc=False):
    """As ScanGroup, but the reply is that of `only_garbage`. It ignores locks, so it is only a hint."""

    at_ms: Count = 0  # since the epoch


class Summary(NamedTuple):
    """What a page has read, the next expiry time among its keys (0: none), and the shard's version counter."""

    cost_bytes: int
    expires_ms: int
    counter: int | None


_decode_summary = msgspec.msgpack.Decoder(Summary).decode


def pop_summary(rows: list[tuple[bytes, int, bytes]]) -> Summary:
    """Remove the summary from the rows of a reply and return it. A dropped table gives one without a counter."""
    if rows and rows[-1][:2] == (b"", 0):
        return _decode_summary(rows.pop()[2])
    return Summary(0, 0, None)


def cost_of_row(key: bytes, value: bytes) -> int:
    """What reading a row adds to `Summary.cost_bytes`."""
    return _ROW_BYTES + len(key) + len(value)
