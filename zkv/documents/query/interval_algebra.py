"""Intervals of values, with which the keys of an index can be searched."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from bson import Code, DatetimeMS, MaxKey, MinKey, ObjectId, Regex, Timestamp

from zkv.documents.meter import each, ordered, tick
from zkv.documents.values import encode_key, order, sort_key
from zkv.documents.values.keys import EXACT_BYTES_MAX, is_exact
from zkv.documents.values.order import SortKey

_AFTER = b"\xff"  # more than any byte that follows an encoded value in a key


class Interval(NamedTuple):
    """The BSON values from `low` to `high` in MongoDB's order. Each end is included unless its flag is false."""

    low: Any
    high: Any
    includes_low: bool = True
    includes_high: bool = True

    def key_range(self, *, descending: bool = False) -> tuple[bytes, bytes]:
        """Return the start and the end (exclusive) of the keys that begin with an encoded value of the interval.

        If an end of the interval is too long for an exact key, the range can also contain values outside the interval.
        """
        low = encode_key(self.low, descending=descending)
        high = encode_key(self.high, descending=descending)
        if descending:
            return _start(high, self.includes_high), _end(low, self.includes_low)
        return _start(low, self.includes_low), _end(high, self.includes_high)


def _start(encoded: bytes, is_included: bool) -> bytes:
    """Return the first key of an interval.

    Values that were too long for a key have an arbitrary order after their common prefix, so all of them are included.
    """
    if not is_exact(encoded):
        return encoded[:EXACT_BYTES_MAX]
    return encoded if is_included else encoded + _AFTER


def _end(encoded: bytes, is_included: bool) -> bytes:
    if not is_exact(encoded):
        return encoded[:EXACT_BYTES_MAX] + _AFTER * (len(encoded) + 1 - EXACT_BYTES_MAX)
    return encoded + _AFTER if is_included else encoded


# All values of a type. An operator compares only within the type of its operand.
OF_TYPE = {
    order.NUMBER: Interval(float("-inf"), float("inf")),
    order.STRING: Interval("", {}, includes_high=False),
    order.OBJECT: Interval({}, [], includes_high=False),
    order.BINARY: Interval(b"", ObjectId(bytes(12)), includes_high=False),
    order.OBJECT_ID: Interval(ObjectId(bytes(12)), ObjectId(b"\xff" * 12)),
    order.BOOLEAN: Interval(False, True),
    order.DATE: Interval(DatetimeMS(-(2**63)), DatetimeMS(2**63 - 1)),
    order.TIMESTAMP: Interval(Timestamp(0, 0), Timestamp(2**32 - 1, 2**32 - 1)),
    order.REGEX: Interval(Regex(""), Code(""), includes_high=False),
}
ALL_VALUES = Interval(MinKey(), MaxKey())
SCALAR_RANKS = frozenset(OF_TYPE) - {order.OBJECT, order.REGEX}  # an index has such a value as a filter sees it


def point(value: Any) -> Interval:
    """Return the interval of a single value."""
    return Interval(value, value)


def union(intervals: Iterable[Interval]) -> list[Interval]:
    """Return the intervals in ascending order, with those that overlap joined."""
    joined: list[Interval] = []
    given = list(intervals)
    for interval in each(ordered(given, _low)) if len(given) > 1 else given:
        if joined and _low(interval) <= _high(joined[-1]):
            highest = max(joined[-1], interval, key=_high)
            joined[-1] = joined[-1]._replace(high=highest.high, includes_high=highest.includes_high)
        else:
            joined.append(interval)
    return joined


def intersection(some: list[Interval], others: list[Interval]) -> list[Interval]:
    """Return the sorted, disjoint intervals of the values that both lists contain."""
    found = []
    for one, other in _overlapping(some, others):
        lowest, highest = max(one, other, key=_low), min(one, other, key=_high)
        common = Interval(lowest.low, highest.high, lowest.includes_low, highest.includes_high)
        if _low(common) <= _high(common):
            found.append(common)
    return union(found)


def complement(intervals: Iterable[Interval]) -> list[Interval]:
    """Return the intervals of all BSON values that none of the given intervals contains."""
    found, rest = [], ALL_VALUES
    for one in union(intervals):
        found.append(rest._replace(high=one.low, includes_high=not one.includes_low))
        rest = rest._replace(low=one.high, includes_low=not one.includes_high)
    return [one for one in (*found, rest) if _low(one) <= _high(one)]


def has_value(intervals: Sequence[Interval], value: Any) -> bool:
    """Return whether one of the intervals has the value."""
    place = sort_key(value), 0
    return any(_low(one) <= place <= _high(one) for one in each(intervals))


def _overlapping(some: list[Interval], others: list[Interval]) -> Iterator[tuple[Interval, Interval]]:
    """Yield the pairs that can have common values, in a time that is linear after sorting."""
    first, second = union(some), union(others)
    while first and second:
        tick()
        yield first[-1], second[-1]
        (first if _low(first[-1]) >= _low(second[-1]) else second).pop()


def _low(interval: Interval) -> tuple[SortKey, int]:
    return sort_key(interval.low), 0 if interval.includes_low else 1


def _high(interval: Interval) -> tuple[SortKey, int]:
    return sort_key(interval.high), 0 if interval.includes_high else -1
