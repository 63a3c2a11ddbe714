"""Tests the entries of an index by what its ranges cannot express, so that fewer documents are read."""

from bisect import bisect_right
from typing import NamedTuple

from zkv.documents.values.keys import ENCODED_BYTES_MAX, encoded_size


class FieldTest(NamedTuple):
    """The field at `place` must be in a range. `ends`: the start and the end of each range, ascending."""

    place: int
    ends: tuple[bytes, ...]


class EntryTest(NamedTuple):
    """Conditions on later fields of an index and on the encoded `_id`. `high_id` b"": it has no upper end.

    `descending`: the direction of each field. `has_long`: entries can be shortened, and those pass.
    """

    descending: tuple[bool, ...] = ()
    fields: tuple[FieldTest, ...] = ()
    has_long: bool = False
    low_id: bytes = b""
    high_id: bytes = b""

    def passes(self, values: bytes, encoded_id: bytes) -> bool:
        """Whether the document of an entry can match."""
        if encoded_id < self.low_id or (self.high_id and encoded_id >= self.high_id):
            return False
        if self.has_long and len(values) >= ENCODED_BYTES_MAX:
            return True
        skipped = 0
        for place, ends in self.fields:
            for descending in self.descending[skipped:place]:
                values = values[encoded_size(values, descending=descending) :]
            skipped = place
            if not bisect_right(ends, values) % 2:
                return False
        return True
