"""The results of a pipeline over the documents of a query, which is read page by page."""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

from zkv.documents.aggregation.stage import Chain
from zkv.documents.meter import Hold, tick
from zkv.documents.store import limits
from zkv.documents.store.bson_codec import Document, encode_result
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX
from zkv.documents.store.reading.matches import Matches
from zkv.documents.store.requests import Steps
from zkv.documents.store.stored_documents import Stored, exact_page


class PipelineCursor:
    """See Cursor. It has in memory what the stages keep, and a page of results.

    `start` begins a run of the stages. `documents`: all of `matches`, if they were read already.
    """

    def __init__(self, matches: Matches, start: Callable[[], Chain], documents: list[Stored] | None) -> None:
        self._first = documents or []
        self._is_begun = documents is not None
        self._matches = matches
        self._start = start
        self._ready: deque[bytes] = deque()
        self._run = start()
        self._results: Iterator[Document] = iter(())  # of the last page, or of the end of the stages
        self._is_fed = False
        self._is_finished = False

    @property
    def is_exhausted(self) -> bool:
        """See Cursor."""
        return self._is_finished and not self._ready

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """See Cursor. One more result is computed, to know whether there are further ones."""
        if self._is_begun:
            return (yield from self._batch(count, byte_limit))
        batch = yield from self._matches.at_one_moment(partial(self._first_batch, count, byte_limit))
        self._is_begun = True
        return batch

    def _first_batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        self._run = self._start()
        self._ready, self._results, self._is_fed, self._is_finished = deque(), iter(()), False, False
        return self._batch(count, byte_limit)

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        batch: list[bytes] = []
        size = 0
        while True:
            while not self._ready and not self._is_finished:
                yield from self._compute_more()
            if not self._ready or len(batch) == count:
                return batch
            size += len(self._ready[0])
            if batch and size > byte_limit:
                return batch
            batch.append(self._ready.popleft())

    def _compute_more(self) -> Steps[None]:
        """Compute a page of results. If the stages have none, give them the next documents."""
        size = 0
        for content in map(encode_result, islice(self._results, limits.PAGE_ROWS)):
            tick()
            self._ready.append(content)
            size += len(content)
            if size > limits.PAGE_BYTES:
                break
        self._hold = Hold(size)
        if self._ready:
            return
        if self._is_fed:
            self._is_finished = True
        elif self._first or not (self._matches.is_finished or self._run.is_full):
            page, self._first = self._first or (yield from self._matches.next_page()), []
            self._results = iter(self._run.feed(exact_page(page)))
        else:
            self._results, self._is_fed = self._run.finish(), True
