"""Lets a query over several buckets meet a document exactly once, although an update of its shard key moves it.

Such a document can leave a bucket before the query gets to it, and arrive where the query has already been, or the
reverse. So after each page, the query reads the new moves (`layout.moves`). From then on it ignores these documents in
its pages, and reads by `_id` those that it has not met yet.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from operator import attrgetter

from zkv.documents.meter import each, ordered
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.moves import Move, count_moves, moves_between
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.combined_source import SortKey
from zkv.documents.store.sources.dropped_collection_checks import MovedDocument, OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import IdSource, Source


class MovesSource:
    """Wraps the `source` of a plan. `matches` is the query's filter, and `sort_key` the order that the source has.

    A scan in the order of `_id` knows what it has met from the last `_id` of each bucket, in `_passed`. Other plans
    keep all `_id`s in `met`, as their sources do. `_waiting` has the moved matches whose turn has not come yet.
    """

    def __init__(
        self,
        opened: OpenCollection,
        plan: Plan,
        source: Source,
        sort_key: SortKey | None,
        matches: Callable[[Stored], bool],
    ) -> None:
        self.met: set[bytes] = set()
        self._opened = opened
        self._plan = plan
        self._source = source
        self._sort_key = sort_key
        self._matches = matches
        self._is_scan = plan.reader is None and not plan.scans and not plan.parts
        self._passed: dict[int, bytes] = {}
        self._counts: list[int] = []
        self._moved: set[bytes] = set()
        self._waiting: list[Stored] = []
        self._last: Stored | None = None

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished

    def begin(self) -> Steps[None]:
        """Note where the lists of moves end, before any entry or document is read. Later calls do nothing."""
        self._counts = self._counts or (yield from count_moves(self._opened.collection))

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return the next documents, with the moved ones that belong among them. Raises MovedDocument."""
        yield from self.begin()
        page = yield from self._source.next_page(limit)
        moved = CompleteSource(self._opened, IdSource(self._opened, (yield from self._unmet_ids())))
        while not moved.is_finished:
            self._waiting += filter(self._is_wanted, (yield from moved.next_page(limit)))
        if self._is_scan:
            ends = page if self._moved or self._sort_key is not None else _last_of_buckets(page)
            self._passed.update([(one.bucket, one.encoded_id) for one in ends if one.encoded_id not in self._moved])
        else:
            self.met.update([stored.encoded_id for stored in page])
        if self._moved:
            page = self._with_waiting([stored for stored in page if stored.encoded_id not in self._moved])
        if page:
            self._last = page[-1]
        return page

    def _unmet_ids(self) -> Steps[list[bytes]]:
        """Read the new moves, and return the `_id`s among them that no earlier page has had."""
        collection = self._opened.collection
        counts = yield from count_moves(collection)
        moves = yield from moves_between(collection, self._counts, counts)
        if moves is None:
            raise MovedDocument
        self._counts = counts
        ids = []
        for move in each(moves):
            if move.encoded_id not in self._moved and not self._has_met(move):
                ids.append(move.encoded_id)
            self._moved.add(move.encoded_id)
        return ids

    def _has_met(self, move: Move) -> bool:
        last = self._passed.get(move.source)
        if last is None:
            return move.encoded_id in self.met
        return move.encoded_id >= last if self._plan.reverse else move.encoded_id <= last

    def _is_wanted(self, stored: Stored) -> bool:
        """Whether a moved document matches, lies in what the plan reads, and has a place that is still ahead."""
        plan, key = self._plan, self._sort_key
        if not self._matches(stored) or not _is_within(plan, stored):
            return False
        if plan.reader is not None or plan.is_bounded:  # only the source knows their order
            raise MovedDocument
        return key is None or self._last is None or not key(stored.document) < key(self._last.document)

    def _with_waiting(self, page: list[Stored]) -> list[Stored]:
        key, found = self._sort_key, [*self._waiting, *page]
        if key is not None and self._waiting:
            found = ordered(found, lambda stored: key(stored.document))
        count = len(found)
        if key is not None and not self.is_finished:
            count = found.index(page[-1]) + 1 if page else 0
        self._waiting = found[count:]
        return found[:count]


def _last_of_buckets(page: Sequence[Stored]) -> list[Stored]:
    """The last document of each bucket in an unsorted page, whose buckets ascend. A `Page` creates few others."""
    found, end = [], len(page)
    while end:
        found.append(page[end - 1])
        end = bisect_left(page, found[-1].bucket, 0, end - 1, key=attrgetter("bucket"))
    return found


def _is_within(plan: Plan, stored: Stored) -> bool:
    """Whether the document has an entry in the plan's scans, if any. A hinted sparse index lacks some matches."""
    for scan in plan.scans:
        for values in each(entries_of(scan.by, stored.document).values):
            if any(low <= values and (not high or values < high) for low, high in scan.ranges):
                return True
    return not plan.scans
