"""Defines a plan, which is one way to read the documents of a query, and builds its sources."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from zkv.documents.store.caches.recent_documents import RecentEntries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.sources.bson_prefilters import RawTest
from zkv.documents.store.sources.chained_source import ChainedSource
from zkv.documents.store.sources.combined_source import CombinedSource, SortKey
from zkv.documents.store.sources.common_entries import CommonEntries
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.merged_entries import MergedEntries, merged_scans
from zkv.documents.store.sources.ordered_source import OrderedSource
from zkv.documents.store.sources.ranked_source import RankedScans, RankedSource
from zkv.documents.store.sources.sorted_entries import SortedEntries
from zkv.documents.store.sources.sources import (
    BucketSource,
    IdSource,
    IndexSource,
    KeyRange,
    LookupSource,
    Scan,
    Source,
)


class Reader(Protocol):
    """A way to read documents that ranges of keys cannot express, such as by distance or at random.

    A reader keeps no state, so a read can begin again.
    """

    @property
    def indexes(self) -> Sequence[Index]:
        """The indexes that the reader uses. The read fails if one of them is dropped."""
        ...

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        """Create a source that returns complete documents from all buckets, each once."""
        ...

    def stage(self) -> Document:
        """Describe the reader as a stage for `explain`."""
        ...


class Plan(NamedTuple):
    """One way to read the documents that can match a query.

    The first of these fields that is set decides the access path: a special `reader`, the union of the plans in
    `parts`, the index ranges in `scans`, the encoded `_id`s in `ids`, or else a scan of the `_id` range `of_ids`.

    - `is_sorted`: the documents come in the order of the query. Their entries may be merged or sorted for that.
    - `is_exact`: each document matched when its entry was read.
    - `needs_filter`: the caller must apply the filter, because some documents may not match.
    - `is_bounded`: the query has `min` or `max`.
    - `raw_test`: a prefilter for the scan of `of_ids`. Documents that fail it are not decoded.
    - `passes`: how often an unsorted plan reads its index entries. Each document still comes once.
    - `ranked`: a way to read only the best documents of `scans`, which are those of a text index.
    - `common`: further scans of such an unsorted plan. Each has all matches, so the plan reads their intersection.
    """

    reader: Reader | None = None
    parts: tuple["Plan", ...] = ()
    scans: tuple[Scan, ...] = ()
    ids: tuple[bytes, ...] | None = None
    of_ids: KeyRange = KeyRange()
    reverse: bool = False
    is_sorted: bool = False
    is_exact: bool = False
    needs_filter: bool = True
    is_bounded: bool = False
    raw_test: RawTest | None = None
    passes: int = 1
    ranked: RankedScans | None = None
    common: tuple[Scan, ...] = ()

    @property
    def indexes(self) -> Sequence[Index]:
        """The indexes that the plan reads, not counting that of `_id`."""
        if self.reader is not None:
            return self.reader.indexes
        scans = [scan for plan in (self, *self.parts) for scan in plan.scans]
        if self.ranked is not None:
            scans += self.ranked.filters
        scans += self.common
        return tuple({scan.by.number: scan.by for scan in scans}.values())

    @property
    def is_covered(self) -> bool:
        """Whether the plan reads an index whose entries alone tell which documents match, so a count needs no more."""
        return bool(self.scans) and self.is_exact

    def lists_results(self, *, has_sort: bool) -> bool:
        """Whether the index entries alone tell which documents match, and in which order."""
        return self.is_covered and self.reader is None and not self.common and (self.is_sorted or not has_sort)

    @property
    def tests_entries(self) -> bool:
        """Whether the plan filters entries by a test, so that it can read many entries for each document."""
        return any(scan.test is not None for scan in self.scans)

    @property
    def is_by_id(self) -> bool:
        """Whether the plan is limited to a range of `_id` values, or to a list of them that is not empty."""
        return bool(self.ids) or self.of_ids != KeyRange()

    def source(
        self,
        opened: OpenCollection,
        sort_key: SortKey | None,
        run_all: RunAll,
        recent: RecentEntries | None,
        entries: Sequence[IndexSource] = (),
    ) -> Source:
        """Create the source of this plan's documents. Pass `recent` only if any one matching document suffices.

        A caller that works on the index entries itself passes its result of `merged_entries` as `entries`.
        """
        if self.reader is not None:
            return self.reader.source(opened, run_all)
        if self.passes > 1:
            return self._in_passes(opened, run_all)
        if self.ranked is not None:
            filters = [Plan(scans=(scan,)).entries(opened, run_all) for scan in self.ranked.filters]
            return RankedSource(opened, self.ranked, filters, run_all)
        if self.parts:
            return ChainedSource([part.source(opened, None, run_all, None) for part in self.parts], overlap=True)
        if self.ids is not None:
            return CompleteSource(opened, IdSource(opened, self.ids))
        order = sort_key if self.is_sorted else None
        if self.scans:
            entries = entries or self.merged_entries(opened, run_all)
            sources = [self._by_entries(opened, one, order, recent) for one in entries]
        else:
            sources = [
                CompleteSource(
                    opened, BucketSource(opened, bucket, self.of_ids, reverse=self.reverse, test=self.raw_test)
                )
                for bucket in opened.buckets
            ]
        if len(sources) == 1:
            return sources[0]
        return CombinedSource(sources, order, run_all, is_paged=opened.is_paged)

    def entries(self, opened: OpenCollection, run_all: RunAll) -> list[IndexSource]:
        """Create a source of the `scans` for each bucket. Each document comes from only one of them."""
        if self.common:
            scans = [self.scans, *[(scan,) for scan in self.common]]
            return [CommonEntries(opened, [Plan(scans=one).entries(opened, run_all) for one in scans], run_all)]
        is_ordered = self.is_sorted or self.is_bounded
        if is_ordered and (len(self.scans) > 1 or self.scans[0].skipped):
            begin: Callable[..., IndexSource] = merged_scans
        elif is_ordered and self.scans[0].skipped_fields:
            begin = SortedEntries
        else:
            begin = partial(IndexSource, keeps_entries=is_ordered)
        buckets = self.scanned_buckets(opened.collection, opened.buckets)
        sources = [begin(opened, bucket, self.scans, run_all, reverse=self.reverse) for bucket in buckets]
        for source in sources[1:]:
            source.share_documents(sources[0])
        return sources

    def scanned_buckets(self, collection: Collection, buckets: Sequence[int]) -> Sequence[int]:
        """The buckets that the plan scans for the documents of `buckets`. A global index adds the first one."""
        return [0, *buckets] if buckets[0] and any(map(collection.is_global, self.indexes)) else buckets

    def merged_entries(self, opened: OpenCollection, run_all: RunAll) -> list[IndexSource]:
        """Create the `entries`. If the plan is sorted, those of all buckets become one source."""
        sources = self.entries(opened, run_all)
        if self.is_sorted and len(sources) > 1:
            return [MergedEntries(opened, opened.buckets[0], [(source, 0) for source in sources])]
        return sources

    def _in_passes(self, opened: OpenCollection, run_all: RunAll) -> Source:
        once = self._replace(passes=1, ranked=None, common=())
        passes = [[] if self.parts else once.entries(opened, run_all) for _ in range(self.passes)]
        for entries in passes[1:]:
            for source in entries:
                source.share_documents(passes[0][0])
        sources = [once.source(opened, None, run_all, None, entries) for entries in passes]
        return ChainedSource(sources, overlap=bool(self.parts))

    def _by_entries(
        self, opened: OpenCollection, entries: IndexSource, order: SortKey | None, recent: RecentEntries | None
    ) -> Source:
        first, *others = *self.scans, *self.common
        if self.is_sorted or self.is_bounded:
            return OrderedSource(CompleteSource(opened, entries), entries, self.scans, order)
        if recent is not None and not others and len(first.ranges) == 1 and not first.by.is_multikey:
            return CompleteSource(opened, LookupSource(entries, recent))
        return CompleteSource(opened, entries)
