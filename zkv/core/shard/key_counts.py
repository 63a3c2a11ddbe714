"""The request for the number of Redis keys in a shard. Protocol version 4."""

from typing import NamedTuple

import msgspec

from zkv.core.shard.commands import ScanGroup


class CountKeys(ScanGroup, tag=40, frozen=True, gc=False):
    """Count the whole shard. The Page has one row: the start of the shard, and the encoded KeyCounts.

    While the leader still counts, it has no row and resumes at `start`. Each request advances the count.
    """


class KeyCounts(NamedTuple):
    """`expiring`: the keys with a TTL. `rows`: also pages and markers. An expired row counts until it is deleted."""

    keys: int = 0
    expiring: int = 0
    rows: int = 0

    def plus(self, other: "KeyCounts") -> "KeyCounts":
        """The sums."""
        return KeyCounts(self.keys + other.keys, self.expiring + other.expiring, self.rows + other.rows)


encode_counts = msgspec.msgpack.Encoder().encode
decode_counts = msgspec.msgpack.Decoder(KeyCounts).decode
