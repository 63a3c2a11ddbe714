"""Tailable cursors: they stay open at the end of a capped collection, and return later inserts."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.steps import TimeLimited
from zkv.documents.errors import DocumentError
from zkv.documents.geo.near import with_near
from zkv.documents.meter import each
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.capped.rows import read_totals, totals_key
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.natural_order import NATURAL
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX, Cursor, ResultCursor
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.sources.capped_source import position_lost, read_in_order
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection, read_checked, read_on
from zkv.documents.text.search import search_of, with_search
from zkv.errors import HistoryGone

_KEEP_S: Final = 60.0  # of the changes that wake a cursor
_FORWARD: Final = {NATURAL: 1}


def open_tail(
    state: StoreState, namespace: Namespace, query: Query, projection: Mapping[str, Any], *, awaits: bool
) -> Steps[Cursor]:
    """Open a tailable cursor. As in MongoDB, it ends at once if the collection is absent or has no documents.

    `awaits` lets its batches wait for inserts. Raises DocumentError if the collection is not capped, or if the query
    has `$near`, `$text`, or a sort or hint other than `{$natural: 1}`.
    """
    if query.sort not in ({}, _FORWARD) or (query.hint and query.hint != _FORWARD):
        raise DocumentError("cannot use tailable option with a sort or a hint other than {$natural: 1}")
    if with_near(query.filter)[1] is not None or search_of(with_search(query.filter)) is not None:
        raise DocumentError("a tailable cursor cannot have $near or $text")

    def begin(opened: OpenCollection) -> Steps[Cursor]:
        if cap_of(opened.collection) is None:
            raise DocumentError(f"tailable cursor requested on non capped collection {namespace}")
        if not (yield from read_totals(opened.collection)).documents:
            return nothing
        compiled = PlanChoice(state, namespace, query)
        compiled.plans_for(opened.collection)  # gives the filter the collation of the collection
        project = compiled.compile_projection(projection) if projection else None

        def content(stored: Stored) -> bytes | None:
            if not compiled.filter.matches(stored.seen_by(compiled.filter)):
                return None
            return stored.row.value if project is None else encode(project(stored.exact))

        return TailCursor(state, opened, content, query, awaits=awaits)

    nothing: Cursor = ResultCursor(iter(()))
    return (yield from read_checked(state.catalogue, namespace, begin, nothing))


class TailCursor:
    """A `Cursor` that follows a capped collection in the order of insertion.

    Its position is the number of the last document that it has examined. It fails if that document is gone, because it
    could have missed others. `content` turns a document into its result, or into None if it does not match. `awaits`
    says that `next_batch` may wait.
    """

    def __init__(
        self,
        state: StoreState,
        opened: OpenCollection,
        content: Callable[[Stored], bytes | None],
        query: Query,
        *,
        awaits: bool,
    ) -> None:
        self.is_exhausted = False
        self.awaits = awaits
        self._state = state
        self._opened = opened
        self._content = content
        self._skip = query.skip
        self._left = query.limit or None
        self._passed = 0

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX, *, wait_ms: int = 0) -> Steps[list[bytes]]:
        """Return up to `count` further matches as BSON. If there are none, wait up to `wait_ms` for an insert.

        An empty batch does not end the cursor. Raises DocumentError if the collection or the cursor's position is gone.
        """
        self.is_exhausted = self._left == 0
        count = count if self._left is None else min(count, self._left)
        batch = (yield from read_on(self._opened, self._awaited(count, byte_limit, wait_ms))) if count else []
        self._left = self._left and self._left - len(batch)
        return batch

    def _awaited(self, count: int, byte_limit: int, wait_ms: int) -> Steps[list[bytes]]:
        """Read batches until one has documents, or until `wait_ms` has passed.

        A changefeed on the collection's totals wakes the cursor. The feed starts before a read, so no insert goes
        unnoticed.
        """
        until_ms = self._state.environment().now_ms + wait_ms
        feed: Changefeed | None = None
        while not (batch := (yield from self._batch(count, byte_limit))):
            if (left_ms := until_ms - self._state.environment().now_ms) <= 0:
                break
            if feed is None:
                feed = Changefeed(TABLE, prefix=totals_key(self._opened.collection), keep_s=_KEEP_S, after=None)
                yield feed.start_request()
                continue
            waited, feed = feed, None
            with suppress(HistoryGone):
                yield TimeLimited(waited.next_request(), left_ms / 1_000)
                feed = waited
        return batch

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        """Read the next batch. The position moves only at the end, so an error midway loses no document."""
        batch: list[bytes] = []
        size, passed, skip, is_last = 0, self._passed, self._skip, False
        while not is_last and len(batch) < count:
            page = yield from read_in_order(self._opened, passed, max(count - len(batch), limits.FIRST_PAGE_ROWS))
            if passed and not page.has_start:
                if batch:
                    break  # the next batch fails
                raise position_lost(self._opened)
            is_last = page.is_last
            for number, stored in each(page.documents):
                content = self._content(stored)
                if content is None or skip:
                    skip, passed = skip - (content is not None), number
                    continue
                size += len(content)
                if len(batch) == count or (batch and size > byte_limit):
                    is_last = True
                    break
                batch.append(content)
                passed = number
        self._passed, self._skip = passed, skip
        return batch
