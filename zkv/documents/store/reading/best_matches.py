"""Ends the read of a search that is sorted by its score, once no unread document can be among its first results."""

from collections.abc import Sequence
from heapq import heappop, heappush

from zkv.documents.store.layout import limits
from zkv.documents.store.layout.page_decoding import decoded_page
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query import Query
from zkv.documents.text.ranking import Rank
from zkv.documents.text.scores import orders_ties_by_id
from zkv.documents.text.search import TextSearch


class BestMatches:
    """Counts the matches whose place in the order is certain. `most` is the number that the query needs, if limited.

    The ranks come from the documents, which can be newer than their entries.
    """

    def __init__(self, search: TextSearch, query: Query, most: int | None) -> None:
        self._search = search
        self._is_by_id = orders_ties_by_id(query.sort, is_by_bytes=query.collation is None and query.form is None)
        self._missing = most
        self._uncertain: list[Rank] = []  # a heap

    @property
    def wanted(self) -> int:
        """The number of documents to read next."""
        if self._missing is None:
            return limits.PAGE_ROWS
        return min(max(1, self._missing - len(self._uncertain)), limits.PAGE_ROWS)

    def is_complete_with(self, page: Sequence[Stored], best_unread: Rank | None) -> bool:
        """Note a page of matches, and return whether the query needs no more. Without a bound, it reads all."""
        if self._missing is None or best_unread is None:
            return False
        for stored, document in zip(page, decoded_page(page, None), strict=True):
            heappush(self._uncertain, (-self._search.score(document), stored.encoded_id))
        bound = best_unread if self._is_by_id else (best_unread[0], b"")
        while self._uncertain and self._uncertain[0] < bound:
            heappop(self._uncertain)
            self._missing -= 1
        return self._missing <= 0
