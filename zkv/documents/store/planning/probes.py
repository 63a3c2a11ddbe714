"""Reads ahead along one plan, to estimate its cost. The unit of all costs is the read of one document by an index."""

from collections.abc import Callable, Sequence
from itertools import chain, islice, pairwise, zip_longest
from math import inf
from typing import NamedTuple

from zkv.documents.meter import each
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import KeyRange, Source

Verdict = Callable[[bytes], bool | None]  # whether the document with an encoded `_id` matches; None: unknown


class Cost(NamedTuple):
    """The remaining cost of a plan: at least `low`, and probably no more than `high`."""

    low: float
    high: float


def cost_of(documents: int, entries: int) -> int:
    """The cost of reading these numbers of documents and entries. One entry for each document is free."""
    return documents + max(0, entries - documents) // limits.ENTRIES_PER_DOCUMENT


def _are_apart(ranges: Sequence[KeyRange]) -> bool:
    return all(one.high and one.high <= following.low for one, following in pairwise(sorted(ranges)))


class Probe:
    """Reads the beginning of what one plan would read, to estimate the plan's cost.

    - `streams`: the plan needs no sort afterwards, so a query with a limit can end before the plan does.
    - `steps`: one item for each unit of cost so far: an encoded `_id`, or b"" for work that gives no document.
    - `is_by_entries`: the steps are known without reading documents. That is not so for a range of `_id`.
    - `is_complete`: the probe has reached the end of the plan.
    - `indexed`: for a union that has ranges of `_id`, the probe of its other parts.
    """

    def __init__(self, plan: Plan, opened: OpenCollection, run_all: RunAll, *, streams: bool) -> None:
        self.plan = plan
        self.streams = streams
        self.opened = OpenCollection(opened.collection, buckets=opened.buckets)  # it counts only this probe's entries
        parts = plan.parts or (plan,)
        others = tuple(part for part in parts if part.scans or part.ids is not None)
        self._id_ranges = [part.of_ids for part in parts if not part.scans and part.ids is None]
        self.is_by_entries = not self._id_ranges
        is_mixed = bool(plan.parts and self._id_ranges)
        rest = Plan(parts=others) if others else Plan(ids=())
        self.indexed = Probe(rest, opened, run_all, streams=streams) if is_mixed else None
        self.steps = [one for part in parts for one in part.ids or ()] if self.is_by_entries else []
        self._ids = set(self.steps)
        self._run_all = run_all
        self._entries = [one for part in parts if part.scans for one in part.entries(self.opened, run_all)]
        self._documents: Source | None = None
        self._size = inf
        self.is_complete = self.is_by_entries and not self._entries

    @property
    def has_more(self) -> bool:
        """Whether the probe can read on: it has reached neither the end of its plan nor CONTEST_ROWS_MAX steps."""
        return not self.is_complete and len(self.steps) < limits.CONTEST_ROWS_MAX

    @property
    def documents(self) -> int:
        """The number of different documents that the probe has found so far."""
        return len(self._ids)

    @property
    def reads_all_first(self) -> bool:
        """Whether the plan gives its first result only after its last entry, because it sorts documents or entries."""
        return not self.streams or any(scan.skipped_fields for scan in self.plan.scans)

    def excludes(self, encoded_id: bytes) -> bool:
        """Whether the probe has read the whole plan without meeting this document, which therefore cannot match."""
        return self.is_complete and encoded_id not in self._ids

    def replaces(self, other: "Probe", *, has_limit: bool, wins_tie: bool) -> bool:
        """Whether this probe's union makes the `other` plan needless, however long its ranges of `_id` are.

        That is so if the other plan reads these ranges too: as a union with more entries, or as a scan of the whole
        collection.
        """
        if self.indexed is None or not self.indexed.is_complete or (has_limit and other.streams and not self.streams):
            return False
        entries = len(self.indexed.steps)
        if other.indexed is not None:
            return other._id_ranges == self._id_ranges and entries < len(other.indexed.steps) + wins_tie
        return _are_apart(self._id_ranges) and entries * limits.UNION_FACTOR <= other._size < inf

    def read_entries(self, count: int) -> Steps[None]:
        """Add about `count` steps from the index, in one round trip. The buckets alternate, as they do in a query."""
        rows, before = min(count // len(self._entries) + 1, limits.PAGE_ROWS), self.opened.keys_examined
        pages = yield from self._run_all([source.next_ids(rows) for source in self._entries])
        ids = [one for one in chain.from_iterable(zip_longest(*pages)) if one is not None]
        self._entries = [source for source in self._entries if not source.is_finished]
        self.is_complete = not self._entries
        cost = cost_of(len(ids), self.opened.keys_examined - before)
        least = 0 if self.is_complete else min(count, limits.RANGES_AT_ONCE)  # empty ranges also take time
        self._ids.update(ids)
        self.steps += [b""] * (max(cost, least) - len(ids)) + ids

    def read_documents(self, count: int) -> Steps[Sequence[Stored]]:
        """Add about `count` steps by reading documents, and return these. This is for a plan with a range of `_id`."""
        if self._documents is None:
            plan = self.plan._replace(raw_test=None)
            self._documents = plan.source(self.opened, None, self._run_all, None)
        page = yield from self._documents.next_page(count)
        self.is_complete = self._documents.is_finished
        self._ids.update([stored.encoded_id for stored in page])
        self.steps += [stored.encoded_id for stored in page] or [b""]
        return page

    @property
    def lacks_size(self) -> bool:
        """Whether the plan reads the whole collection, and `read_size` has not been done."""
        return not self.is_by_entries and not self.plan.parts and self.plan.of_ids == KeyRange() and self._size == inf

    def read_size(self) -> Steps[None]:
        """Read the number of documents in the collection, and keep it as the basis for the cost of a full scan."""
        self._size = yield from self.opened.documents()

    def cost(self, start: int, found: int, wanted: float, verdict: Verdict) -> Cost:
        """Estimate the cost of `wanted` further results, after `start` steps that have given `found` results.

        For many results, the estimate assumes that each costs as much as the first TRIAL_RESULTS did on average. If
        fewer are known yet, a quarter of them suffices.
        """
        known = max(0, len(self.steps) - start)
        whole = Cost(known, known if self.is_complete else inf)
        if self.indexed is not None and not self.is_complete:
            whole = Cost(max(known, len(self.indexed.steps) - start), inf)
        if self._size != inf:
            whole = Cost(*[max(0, self._size - start) / limits.SCANNED_PER_DOCUMENT] * 2)
        if not self.streams or wanted == inf:
            return whole
        if start and self._size != inf and not self.plan.is_sorted:  # no filter or sort is related to its order
            return Cost(min(start * wanted / (found + 1) / limits.SCANNED_PER_DOCUMENT, whole.high), whole.high)
        sample = min(wanted, limits.TRIAL_RESULTS)
        possible = sure = before = 0  # `before`: the work that precedes the first document is needed only once
        low = high = inf
        for place, one in enumerate(each(self.steps[start:]), 1):
            matches = (self.plan.is_exact or verdict(one)) if one else False
            before += not one and before == place - 1
            possible, sure = possible + (matches is not False), sure + (matches is True)
            low = min(low, place) if possible >= wanted else inf
            if matches and sure <= sample and 4 * sure >= sample:
                high = before + (place - before) * wanted / sure
            if low < inf and sure >= sample:
                break
        low = min(low, known + max(0, wanted - possible), whole.high)
        return Cost(low, min(max(low, high), whole.high))

    def unknown(self, count: int, verdict: Verdict) -> list[bytes]:
        """The encoded `_id`s of the first `count` documents of which it is not known yet whether they match."""
        return list(islice((one for one in each(self.steps) if one and verdict(one) is None), count))
