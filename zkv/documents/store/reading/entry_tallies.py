"""Lets the nodes count and skip index entries, where each entry stands for one match (rule 116).

A tally does not show which documents it has passed. So its caller runs it within `at_one_moment`, and checks afterwards
that the index row has the cached version: the index can have become multikey.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from zkv.core.client.key_tallies import Tally, tally_request, tally_window
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.entries import KEPT_BYTES
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.query import Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import KeyRange
from zkv.documents.values.keys import encoded_size

_ALL: Final = 2**62
_SKIPPED_RANGES_MAX: Final = 4  # a skip needs a round trip for each


def can_count(state: StoreState, opened: OpenCollection, plan: Plan) -> bool:
    """Whether the number of entries that a covered plan reads is that of its matches.

    A transaction must add its own writes to the entries, and the entries of expired documents must be left out.
    """
    if state.transaction is not None or opened.expired is None or opened.expired:
        return False
    index = plan.scans[0].by
    if index.kind or any(scan.by.number != index.number or scan.test or scan.replaced for scan in plan.scans):
        return False
    ranges = sorted(_ranges_of(plan))
    if any(not one.high or one.high > following.low for one, following in pairwise(ranges)):
        return False
    return not index.is_multikey or (len(ranges) == 1 and _fixes_arrays(index, ranges[0]))


def count_entries(state: StoreState, opened: OpenCollection, plan: Plan, most: int | None) -> Steps[int]:
    """Count the entries of a plan for which `can_count` holds. It may stop once it has reached `most`."""
    ranges, index = _ranges_of(plan), plan.scans[0].by

    def of_bucket(prefix: bytes) -> Steps[int]:
        found = 0
        for first in range(0, len(ranges), limits.RANGES_AT_ONCE):
            if (left := (most or _ALL) - found) <= 0:
                break
            some = [_pass(prefix, one, left) for one in ranges[first : first + limits.RANGES_AT_ONCE]]
            found += sum([passed for passed, _ in (yield from state.run_all(some))])
        return found

    prefixes = dict.fromkeys([opened.collection.entry_prefix(bucket, index) for bucket in opened.buckets])
    found = sum((yield from state.run_all(list(map(of_bucket, prefixes)))))
    opened.keys_examined += found
    return found


def can_skip(state: StoreState, opened: OpenCollection, plan: Plan, query: Query, left: int, wanted: int) -> bool:
    """Whether `skip_entries` pays, and the results of a plan that lists them come in the order of its keys.

    `left` is what remains of the skip. No other plan can take over afterwards, so the caller must want all results at
    once: `wanted` includes the skip.
    """
    if not (query.limit and left == query.skip >= limits.TALLIED_SKIP_MIN and wanted >= left + query.limit):
        return False
    if query.after is not None or len(opened.buckets) > 1 or len(plan.scans) > 1 or plan.passes > 1:
        return False
    (scan,) = plan.scans
    is_in_order = not scan.by.is_multikey and not scan.skipped_fields
    return is_in_order and len(scan.ranges) <= _SKIPPED_RANGES_MAX and can_count(state, opened, plan)


def skip_entries(opened: OpenCollection, plan: Plan, count: int) -> Steps[Plan]:
    """Pass up to `count` entries of a plan for which `can_skip` holds, and return a plan for the rest."""
    (scan,), ranges, passed = plan.scans, _ranges_of(plan), 0
    prefix = opened.collection.entry_prefix(opened.buckets[0], scan.by)
    rest: KeyRange | None = None
    for one in ranges[::-1] if plan.reverse else ranges:
        found, position = yield from _pass(prefix, one, count - passed, reverse=plan.reverse)
        passed += found
        if passed == count:
            border = (one.low if plan.reverse else one.high) if position is None else position.removeprefix(prefix)
            after = KeyRange(b"", border) if plan.reverse else KeyRange(border)
            rest = after.within(scan.window or after) if border else None
            break
    opened.keys_examined += passed
    opened.is_confirmed = False
    return plan._replace(scans=(scan._replace(window=rest) if rest else scan._replace(ranges=()),))


def _ranges_of(plan: Plan) -> Sequence[KeyRange]:
    window = plan.scans[0].window
    return [part for scan in plan.scans for one in scan.ranges if (part := one.within(window or one))]


def _fixes_arrays(index: Index, values: KeyRange) -> bool:
    """Whether all entries of the range are equal in each field in which those of one document can differ."""
    last = max([place for place in range(len(index.fields)) if index.has_array(place)], default=-1)
    rest = values.low + b"\xff"  # a value that is cut off takes this byte too
    for _, descending in index.fields[: last + 1]:
        rest = rest[encoded_size(rest, descending=descending) :]
    if last < 0 or not rest:
        return last < 0
    fixed = values.low[: len(values.low) + 1 - len(rest)]
    return len(fixed) < KEPT_BYTES and b"" < values.high <= after_prefix(fixed)


def _pass(prefix: bytes, values: KeyRange, most: int, *, reverse: bool = False) -> Steps[tuple[int, bytes | None]]:
    """Pass up to `most` entries of a range. Return their number, and the position after them or None at its end."""
    start, end = prefix + values.low, prefix + values.high if values.high else after_prefix(prefix)
    passed, position = 0, None
    while True:
        window = tally_window(start, end, most - passed, reverse=reverse, position=position)
        tally: Tally = yield tally_request(TABLE, window)
        passed, position = passed + tally.passed, tally.position
        if position is None or passed == most:
            return passed, position
