"""Estimates whether the index that the slow query log would advise lowers the documents that a query reads."""

from collections.abc import Sequence
from functools import cached_property
from typing import Final, NamedTuple

from zkv.documents.query import Filter
from zkv.documents.slow_queries import GROUPED_MIN, READ_PER_RESULT_MIN, SlowQuery, indexable
from zkv.documents.store.catalogue.index_library_versions import is_ranked
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query import Query
from zkv.documents.text.search import search_of

_SAMPLES: Final = 8  # of a page
_SHARE_MIN: Final = 0.25  # of the documents that were read


class IndexGain:
    """Counts the documents of one query that fail a condition which an index can serve."""

    def __init__(self, query: Query) -> None:
        self._query = query
        self._avoidable = 0.0

    @cached_property
    def _filter(self) -> Filter:
        served = indexable(self._query.filter, self._query.collation is not None)
        return self._query._replace(filter=served).compile_filter()

    def add_page(self, page: Sequence[Stored], discarded: int) -> None:
        """Count a page before its filter. `discarded` more have failed a prefilter, which tests such conditions."""
        sample = page[:: len(page) // _SAMPLES + 1]
        failed = sum(not self._filter.matches(one.seen_by(self._filter)) for one in sample)
        self._avoidable += discarded + (failed * len(page) / len(sample) if failed else 0)

    def is_worthwhile(self, read: int) -> bool:
        """Whether an index would spare a fair share of so many documents."""
        return self._avoidable >= _SHARE_MIN * read


class Counts(NamedTuple):
    """How many documents a query has read, matched and returned. `has_sorted` says that it has sorted in memory."""

    examined: int
    matched: int
    found: int
    has_sorted: bool
    is_grouped: bool


def report_slow(
    state: StoreState, collection: Collection, query: Query, counts: Counts, gain: IndexGain | None, lacks_copy: str
) -> None:
    """Tell the environment of a query that has read many documents for each result, or grouped very many."""
    is_large_group = counts.is_grouped and counts.found >= GROUPED_MIN
    is_slow = is_large_group or counts.examined >= READ_PER_RESULT_MIN * counts.found
    if is_slow and (report := state.environment().report_slow) is not None:
        keys = [{"_id": 1}, *(one.key_pattern for one in collection.indexes if one.collation == query.collation)]
        is_avoidable = gain is not None and gain.is_worthwhile(counts.examined)
        if counts.has_sorted and query.limit:  # an index in that order would stop at the limit
            is_avoidable = is_avoidable or counts.matched >= 2 * (query.skip + query.limit)
        name, is_collated = str(collection.namespace), query.collation != collection.collation
        texts = [one for one in collection.indexes if one.kind == "text" and not (one.is_unique or one.failed_renewal)]
        is_unranked = search_of(query.filter) is not None and not all(map(is_ranked, texts))
        described = name, query.filter, query.given_sort, query.skip, counts.examined, counts.found, keys
        report(SlowQuery(*described, is_avoidable, is_collated, is_large_group, is_unranked, lacks_copy))
