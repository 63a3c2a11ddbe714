"""Estimates whether the index that the slow query log would advise lowers the documents that a query reads."""

from collections.abc import Sequence
from functools import cached_property
from typing import Final

from zkv.documents.query import Filter
from zkv.documents.slow_queries import indexable
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query import Query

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
