"""The request for the number of Redis keys in a shard."""

from operator import add
from typing import NamedTuple

import msgspec

from zkv.core.shard.commands import ScanGroup


class CountKeys(ScanGroup, tag=40, frozen=True, gc=False):
    """A request for the number of Redis keys in a whole shard.

    The reply is a Page with one row: the start of the shard, `evicted` as its version, and the other KeyCounts encoded.
    While the leader still counts, the page has no row and resumes at `start`. Each request advances the count.
    """


class KeyCounts(NamedTuple):
    """The numbers of Redis keys and rows in a shard. An expired row counts until it is deleted.

    `expiring` counts the keys with a TTL. `rows` also counts pages and markers.

    `expired`: the keys that were deleted or replaced after their expiry time, since the count began.
    """

    keys: int = 0
    expiring: int = 0
    rows: int = 0
    expired: int = 0
    size: int = 0  # the bytes of all rows
    evicted: int = 0  # keys, by the present leader

    def plus(self, other: "KeyCounts") -> "KeyCounts":
        """Return the sum of both counts, field by field."""
        return KeyCounts(*map(add, self, other))


def encode_counts(counts: KeyCounts) -> bytes:
    """Encode the counts without `evicted`, which the reply has as the version of its row."""
    return msgspec.msgpack.encode(counts[:5])


decode_counts = msgspec.msgpack.Decoder(KeyCounts).decode
