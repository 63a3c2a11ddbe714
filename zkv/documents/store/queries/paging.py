"""Reads one page of a query, with a token for the next.

The order of pages is the query's sort, followed by TIES, so no two documents are equal in it. A page has the first
matches whose place in that order is after the token's position. The filter stays as the caller has given it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from zkv.documents.errors import Code, DocumentError, InvalidPageToken
from zkv.documents.geo.near import with_near
from zkv.documents.meter import each
from zkv.documents.query.sort import TIES
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.copies import asks
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.page_starts import Position
from zkv.documents.store.queries import close_pages
from zkv.documents.store.queries.form_matches import FormMatches
from zkv.documents.store.queries.page_tokens import PageEnd, PageTokens
from zkv.documents.store.reading.close_matches import reordering
from zkv.documents.store.reading.paging import Page
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.query import Query
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.text.scores import by_score_field, sorts_by_score


class _Following(Matches):
    """The matches after `Query.after`. A plan begins at the last document of the previous page, or earlier."""

    _behind = 0  # matches that were read, but are not after the position

    def _is_result(self, stored: Stored) -> bool:
        after = self._query.after
        is_after = after is None or self._query.key_at(after) < next(iter(self.sort_keys([stored])))
        return is_after and super()._is_result(stored)

    def _filtered_page(self, wanted: int) -> Steps[Sequence[Stored]]:
        if self._query.after is None:
            return (yield from super()._filtered_page(wanted))
        found = yield from super()._filtered_page(min(wanted + 1 + self._behind, limits.PAGE_ROWS))
        last = self._query.key_at(self._query.after)
        following = [found[place] for place, key in enumerate(self.sort_keys(found)) if last < key]
        self._behind += len(found) - len(following)
        return following


class _FormFollowing(_Following, FormMatches):
    """`_Following` in a caller's form."""


def read_page(
    state: StoreState, namespace: Namespace, query: Query, projection: Mapping[str, Any], size: int, after: str | None
) -> Steps[Page[bytes]]:
    """Return up to `size` matches as BSON, from the token `after` on. Raises DocumentError."""
    _require_fixed_order(query)
    choice = PlanChoice(state, namespace, query)  # it refuses an invalid filter or sort, so the token is not blamed
    tokens = PageTokens(namespace, query, projection)
    query = query._replace(filter=choice.query.filter)  # so that a search is parsed once
    if after is None:
        ties, position, head = (yield from _ties(state, namespace, query)), None, None
    else:
        ties, position, head = yield from _end_of(state, namespace, tokens, after)
    read = partial(_read, state, namespace, query._replace(sort={**query.sort, TIES: ties}))
    if position is not None and head is not None:
        matches, found, head = yield from close_pages.later_page(read, size, position, head)
    elif position is None and (yield from _is_reordered(choice)):
        matches, found, head = yield from close_pages.first_page(read, size)
    else:
        matches, found = yield from read(position, size + 1)
        if position is None and reordering(matches.query):  # the cached collection had an older index
            matches, found, head = yield from close_pages.first_page(read, size)
    project, token = matches.compile_projection(projection) if projection else None, None
    if len(found) > size:
        collection = (yield from state.catalogue.find(namespace)) if tokens.is_secret else None
        if collection is not None or not tokens.is_secret:  # else it was dropped meanwhile, so nothing follows
            end = PageEnd(ties, matches.query.position_of(found[size - 1].document), head)
            token = tokens.write(end, _uuid_of(collection))
    return Page([one.row.value if project is None else encode(project(one.exact)) for one in each(found[:size])], token)


def _read(
    state: StoreState, namespace: Namespace, query: Query, after: Position | None, limit: int
) -> Steps[tuple[Matches, Sequence[Stored]]]:
    """Read the first matches after a position at one moment. The page of a copy stays as it is."""
    query, form = query._replace(limit=limit, after=after), state.form
    matches = _Following(state, namespace, query) if form is None else _FormFollowing(state, namespace, query, form)

    def read_all() -> Steps[Sequence[Stored]]:
        found: Sequence[Stored] = ()
        while not matches.is_finished:
            page = yield from matches.next_page()
            found = [*found, *page] if found else page
        return found

    ask = asks.results(limits.PAGE_ROWS + 1, limits.PAGE_BYTES)
    return matches, (yield from asks.at_one_moment(matches, ask, read_all))


def _is_reordered(choice: PlanChoice) -> Steps[bool]:
    """Whether the query is a search whose best matches are reordered under the cached collection's index."""
    is_by_score = sorts_by_score(choice.query.sort)
    collection = (yield from choice.state.catalogue.find(choice.namespace)) if is_by_score else None
    if collection is None:
        return False
    with suppress(DocumentError):  # that collection can lack the index
        choice.settle_for(collection)
    return reordering(choice.query) is not None


def _end_of(state: StoreState, namespace: Namespace, tokens: PageTokens, token: str) -> Steps[PageEnd]:
    """Read a token. The cached collection can be older than the one whose key it has."""
    if not tokens.is_secret:
        return tokens.read(token, b"")
    with suppress(InvalidPageToken):
        return tokens.read(token, _uuid_of((yield from state.catalogue.find(namespace))))
    return tokens.read(token, _uuid_of((yield from state.catalogue.current(namespace))))


def _uuid_of(collection: Collection | None) -> bytes:
    return b"" if collection is None else collection.uuid


def _require_fixed_order(query: Query) -> None:
    """Raise DocumentError unless the fields of a document decide its place in the order."""
    if query.skip or query.limit:
        what = "a page takes no skip or limit, because its size and its token replace them; leave them out"
        raise DocumentError(what, Code.InvalidOptions)
    if "$natural" in query.sort or any(isinstance(one, Mapping) for one in by_score_field(query.sort).values()):
        order = "$natural or $meta"
    elif not query.sort and with_near(query.filter)[1] is not None:
        order = "the distance of $near"
    else:
        return
    what = f"a page cannot be sorted by {order}, because no field has a document's place in that order"
    raise DocumentError(f"{what}; sort by fields, or use skip and limit", Code.InvalidOptions)


def _ties(state: StoreState, namespace: Namespace, query: Query) -> Steps[int]:
    """Choose the direction of TIES: that of the last field of the sort, unless an index serves only the other one."""
    usual = -1 if list(query.sort.values())[-1:] == [-1] else 1
    collection = None if sorts_by_score(query.sort) else (yield from state.catalogue.find(namespace))
    if collection is None:
        return usual
    for ties in (usual, -usual):
        choice = PlanChoice(state, namespace, query._replace(sort={**query.sort, TIES: ties}, limit=1))
        with suppress(DocumentError):  # the cached collection can lack an index that the query needs
            if any(plan.is_sorted for plan in choice.plans_for(collection)):
                return ties
    return usual
