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

    The ranks come from the documents, which can be newer than their entries. If the best are reordered, the query keeps
    the `closest` of them. So many with the distance 0 end the read too, and a short first page looks for them.
    """

    def __init__(self, search: TextSearch, query: Query, most: int | None, closest: int | None) -> None:
        self._search = search
        self._is_by_id = orders_ties_by_id(query.sort, is_by_bytes=query.collation is None and query.form is None)
        self._most = most
        self.certain = 0
        self._uncertain: list[Rank] = []  # a heap
        self._closest = closest
        self._trial = 0 if most is None or closest is None or 3 * closest > most else closest + closest // 2
        self._close: set[bytes] = set()  # the matches of the trial that have the distance 0

    @property
    def wanted(self) -> int:
        """The number of documents to read next."""
        if self._most is None:
            return limits.PAGE_ROWS
        return self._trial or min(max(1, self._most - self.certain - len(self._uncertain)), limits.PAGE_ROWS)

    def is_complete_with(self, page: Sequence[Stored], best_unread: Rank | None) -> bool:
        """Note a page of matches, and return whether the query needs no more. Without a bound, it reads all."""
        is_trial, self._trial = self._trial > 0, 0
        if self._most is None or best_unread is None:
            return False
        for stored, document in zip(page, decoded_page(page, None), strict=True):
            heappush(self._uncertain, (-self._search.score(document), stored.encoded_id))
            if is_trial and not self._search.distance(document):
                self._close.add(stored.encoded_id)
        bound = best_unread if self._is_by_id else (best_unread[0], b"")
        while self._uncertain and self._uncertain[0] < bound:
            if heappop(self._uncertain)[1] in self._close and self._closest:
                self._closest -= 1
            self.certain += 1
        return self.certain >= self._most or self._closest == 0
