"""Puts those of a search's best matches first that are closest to what was typed.

The nodes and a copy both find the best in the order of the query. `queries.close_pages` reads pages of the result.
"""

from collections.abc import Sequence

from zkv.documents.meter import each
from zkv.documents.search.order import REORDERED
from zkv.documents.store.layout.page_decoding import decoded_page
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query import Query
from zkv.documents.text.scores import sorts_by_score
from zkv.documents.text.search import TextSearch, search_of


class LinedPage(Page):
    """A page of a copy, which knows the `line` of each match."""

    __slots__ = ("lines",)

    def __init__(self, page: Page, lines: Sequence[str]) -> None:
        super().__init__(page._origins, page._make, page.contents)
        self.lines = lines


def reordering(query: Query) -> TextSearch | None:
    """Return the search of a planned query if it reorders the best matches. The order of a pipeline stays."""
    search = search_of(query.filter)
    reorders = search is not None and search.reorders and not search.adds_score
    return search if reorders and sorts_by_score(query.sort) else None


def distances(search: TextSearch, page: Sequence[Stored], count: int) -> list[int]:
    """Return for each of the first `count` matches how far it is from what was typed."""
    if isinstance(page, LinedPage):
        return list(map(search.distance_of, each(page.lines[:count])))
    return list(map(search.distance, decoded_page(page[:count], None)))


def closest_first(search: TextSearch, best: Sequence[Stored]) -> list[int]:
    """Return the places of the best matches in their new order. They must be at least REORDERED, or else all."""
    found = distances(search, best, REORDERED)
    return [*sorted(range(len(found)), key=found.__getitem__), *range(len(found), len(best))]
