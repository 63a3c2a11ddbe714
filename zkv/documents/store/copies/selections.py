"""Combines the columns of a copy into the documents that surely match a filter, and those that possibly do."""

from bisect import bisect_right
from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import chain, compress, repeat
from typing import NamedTuple

from zkv.documents.meter import each, tick
from zkv.documents.store.copies.columns import Column, each_key
from zkv.documents.values import is_exact
from zkv.documents.values.keys import leading_texts
from zkv.documents.values.order import STRING

Columns = Mapping[Hashable, Column]
ENTRIES_PER_TEST = 12  # to collect so many entries costs as much as to test the keys of one slot


class Selected(NamedTuple):
    """Slots, of which the `sure` ones are among the `possible` ones. Nothing changes either set."""

    sure: set[int]
    possible: set[int]


class Selection:
    """A condition of a filter. This base class stands for one about which the columns say nothing."""

    def size(self, columns: Columns, count: int) -> int:
        """Return how many of all `count` documents can match at most."""
        return count

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """Select among the slots `within`, at a cost that grows with the lesser of their number and the `size`."""
        return Selected(set(), within)


class InRanges(Selection):
    """Holds for a document with a key in the `sure` ranges, and only for one with a key in the `possible` ones."""

    def __init__(self, name: Hashable, sure: Sequence[bytes], possible: Sequence[bytes]) -> None:
        self._name, self._sure, self._possible = name, sure, possible

    def size(self, columns: Columns, count: int) -> int:
        """See `Selection`."""
        return sum([one.stop - one.start for one in columns[self._name].places(self._possible)])

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        column = columns[self._name]
        possible = _in_ranges(column, self._possible, within)
        return Selected(
            possible if self._sure == self._possible else _in_ranges(column, self._sure, possible), possible
        )


class ByTexts(InRanges):
    """Holds for a document with a text in the ranges that passes a test. Each different text is tested once."""

    def __init__(self, name: Hashable, possible: Sequence[bytes], test: Callable[[str], bool]) -> None:
        super().__init__(name, (), possible)
        self._test = test

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`. A document with a long text or a stored pattern is only possible."""
        column = columns[self._name]
        slots = list(_in_ranges(column, self._possible, within))
        found = list(map(column.of_slot.__getitem__, slots))
        different = set(found)
        keys = {key for own in each(different) for key in each_key(own)}
        texts = [key for key in keys if key and key[0] == STRING and is_exact(key)]
        passing = set(compress(texts, map(self._test, leading_texts(texts))))
        unknown = {key for key in keys.difference(texts) if bisect_right(self._possible, key) & 1}

        def having(some: set[bytes]) -> set[int]:
            own = {one for one in different if not some.isdisjoint(each_key(one))} if some else set()
            return set(compress(slots, map(own.__contains__, found)))

        sure = having(passing)
        return Selected(sure, sure | having(unknown) if unknown else sure)


class AllOf(Selection):
    """Holds if all parts do. Each part selects only among what the narrower ones have left."""

    def __init__(self, parts: Sequence[Selection]) -> None:
        self._parts = parts

    def size(self, columns: Columns, count: int) -> int:
        """See `Selection`."""
        return min([part.size(columns, count) for part in self._parts], default=count)

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        sure = possible = within
        for part in sorted(self._parts, key=lambda part: part.size(columns, len(within))):
            tick()
            own = part.select(columns, possible)
            sure, possible = own.sure if sure is possible else sure & own.sure, own.possible
        return Selected(sure, possible)


class AnyOf(Selection):
    """Holds if one of the parts does."""

    def __init__(self, parts: Sequence[Selection]) -> None:
        self._parts = parts

    def size(self, columns: Columns, count: int) -> int:
        """See `Selection`."""
        return min(count, sum([part.size(columns, count) for part in self._parts]))

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        sure, doubtful = set[int](), set[int]()
        for part in self._parts:
            tick()
            own = part.select(columns, within)
            sure |= own.sure
            doubtful |= set() if own.sure is own.possible else own.possible
        return Selected(sure, sure | doubtful if doubtful else sure)


class Not(Selection):
    """Holds if its part does not."""

    def __init__(self, part: Selection) -> None:
        self._part = part

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        own = self._part.select(columns, within)
        possible = within - own.sure
        return Selected(possible if own.sure is own.possible else possible - own.possible, possible)


class Between(Selection):
    """Holds if the `sufficient` part surely does, and only if the `necessary` one can."""

    def __init__(self, sufficient: Selection, necessary: Selection) -> None:
        self._sufficient, self._necessary = sufficient, necessary

    def size(self, columns: Columns, count: int) -> int:
        """See `Selection`."""
        return self._necessary.size(columns, count)

    def select(self, columns: Columns, within: set[int]) -> Selected:
        """See `Selection`."""
        possible = self._necessary.select(columns, within).possible
        return Selected(self._sufficient.select(columns, possible).sure, possible)


def _in_ranges(column: Column, bounds: Sequence[bytes], within: set[int]) -> set[int]:
    """Return the slots `within` that have a key in the ranges. The number of bounds up to such a key is odd."""
    places = column.places(bounds)
    if sum([one.stop - one.start for one in places]) <= ENTRIES_PER_TEST * len(within):
        parts = list(map(column.slots.__getitem__, places))
        return within.intersection(parts[0] if len(parts) == 1 else chain.from_iterable(parts))
    slots = list(within)
    found = list(map(column.of_slot.__getitem__, slots))
    inside = {
        own for own in each(set(found)) if any(map((1).__and__, map(bisect_right, repeat(bounds), each_key(own))))
    }
    return set(compress(slots, map(inside.__contains__, found)))
