"""Tests index entries for conditions that ranges of keys cannot express, so that fewer documents are read."""

from bisect import bisect_right
from typing import NamedTuple

from zkv.documents.values.keys import ENCODED_BYTES_MAX, encoded_size


class FieldTest(NamedTuple):
    """Requires the index field at `place` to be in one of some ranges. `ends` has their starts and ends, ascending."""

    place: int
    ends: tuple[bytes, ...]


class EntryTest(NamedTuple):
    """Conditions on the later fields of an index entry, and on its encoded `_id`.

    The `_id` must be from `low_id` to below `high_id`; an empty `high_id` is no bound. `descending` has the direction
    of each field of the index. With `has_long`, entries can be shortened, and such entries pass the tests of `fields`.
    """

    descending: tuple[bool, ...] = ()
    fields: tuple[FieldTest, ...] = ()
    has_long: bool = False
    low_id: bytes = b""
    high_id: bytes = b""

    def passes(self, values: bytes, encoded_id: bytes) -> bool:
        """Whether the index entry with these encoded values and this `_id` passes, so that its document can match."""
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
