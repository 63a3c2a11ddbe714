"""Tests index entries for conditions that ranges of keys cannot express, so that fewer documents are read."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import compress, repeat
from typing import NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.regex import compile_pattern
from zkv.documents.values.keys import ENCODED_BYTES_MAX, encoded_size, leading_texts
from zkv.documents.values.order import STRING


class FieldTest(NamedTuple):
    """Requires the index field at `place` to be in one of some ranges. `ends` has their starts and ends, ascending."""

    place: int
    ends: tuple[bytes, ...]


class PatternTest(NamedTuple):
    """Requires a string in the index field at `place` to match one of the `patterns`, each of which has its options."""

    place: int
    patterns: tuple[tuple[str, str], ...]


class EntryTest(NamedTuple):
    """Conditions on the fields of an index entry, and on its encoded `_id`.

    The `_id` must be from `low_id` to below `high_id`; an empty `high_id` is no bound. `descending` has the direction
    of each field of the index. With `has_long`, entries can be shortened, and such entries pass `fields` and
    `patterns`. With `is_decisive`, the filter has no other conditions than those that the entries decide.
    """

    descending: tuple[bool, ...] = ()
    fields: tuple[FieldTest, ...] = ()
    has_long: bool = False
    low_id: bytes = b""
    high_id: bytes = b""
    patterns: tuple[PatternTest, ...] = ()
    is_decisive: bool = False

    def passing(self, values: Sequence[bytes], ids: Sequence[bytes]) -> Sequence[int]:
        """Return the positions of the entries whose documents can match, by their encoded values and `_id`s.

        Raises DocumentError if the test is decisive, and a pattern is too costly for a text.
        """
        places: Sequence[int] = range(len(values))
        if self.fields or self.low_id or self.high_id:
            places = list(compress(places, map(self._passes, values, ids)))
        for test in self.patterns:
            try:
                places = self._matching(test, values, places)
            except DocumentError as error:  # another condition of the filter may exclude that document
                if self.is_decisive or error.code != Code.ExceededMemoryLimit:
                    raise
        return places

    def _matching(self, test: PatternTest, values: Sequence[bytes], places: Sequence[int]) -> Sequence[int]:
        """Return those of the `places` whose entry has a matching string, another type, or a shortened value."""
        is_descending = self.descending[test.place]
        rank = bytes([255 - STRING if is_descending else STRING])
        whole = [at for at in places if len(values[at]) < ENCODED_BYTES_MAX] if self.has_long else places
        keys = list(map(values.__getitem__, whole))
        for descending in self.descending[: test.place]:
            keys = [key[encoded_size(key, descending=descending) :] for key in keys]
        are_texts = list(map(bytes.startswith, keys, repeat(rank)))
        tested = list(compress(whole, are_texts))
        texts = leading_texts(compress(keys, are_texts), descending=is_descending)
        found = set(places).difference(tested) if len(tested) < len(places) else set()
        for pattern, options in test.patterns:
            found.update(compress(tested, compile_pattern(pattern, options).matching(texts)))
        return sorted(found)

    def _passes(self, values: bytes, encoded_id: bytes) -> bool:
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
