"""Cursors: the results of a query as BSON, in batches."""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, Protocol

from zkv.documents.meter import tick
from zkv.documents.store.layout.bson_codec import Document, encode, encode_result
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query_execution import Matches

BATCH_BYTES_MAX: Final = 16 * 1024 * 1024

Projection = Callable[[Mapping[str, Any]], Document]


class Cursor(Protocol):
    """The results of a query that the caller has not fetched yet. It fetches them batch by batch."""

    @property
    def is_exhausted(self) -> bool:
        """Whether there are no further results."""
        ...

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return at most `count` further results as BSON. Only a batch of one result can exceed `byte_limit`."""
        ...


class FindCursor:
    """The `Cursor` of `find`. Without a projection, it returns documents as they are stored."""

    def __init__(self, matches: Matches, projection: Projection | None) -> None:
        self._matches = matches
        self._projection = projection
        self._read: deque[Stored] = deque()

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._matches.is_finished and not self._read

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return up to `count` further results as BSON. Only the first batch is checked to show one moment."""
        if count and not self._matches.is_begun:
            return self._matches.at_one_moment(partial(self._first_batch, count, byte_limit))
        return self._batch(count, byte_limit)

    def _first_batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        self._read.clear()
        return self._batch(count, byte_limit)

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        batch: list[bytes] = []
        size = 0
        while len(batch) < count and not self.is_exhausted:
            if not self._read:
                self._read.extend((yield from self._matches.next_page(count - len(batch))))
                continue
            content = self._content(self._read[0])
            size += len(content)
            if batch and size > byte_limit:
                break
            self._read.popleft()
            batch.append(content)
        return batch

    def _content(self, stored: Stored) -> bytes:
        if self._projection is None:
            return stored.row.value
        tick()
        return encode(self._projection(stored.exact))


class ResultCursor:
    """A `Cursor` over an iterator of documents that need no further reads, such as the result of `explain`."""

    def __init__(self, results: Iterator[Document]) -> None:
        self.is_exhausted = False
        self._results = map(encode_result, results)
        self._next: bytes | None = None

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return at most `count` further results as BSON, within `byte_limit` unless there is only one."""
        return at_once(partial(self._take, count, byte_limit))

    def _take(self, count: int, byte_limit: int) -> list[bytes]:
        """Compute the next batch, and one result more, to know whether the cursor is exhausted."""
        batch: list[bytes] = []
        size = 0
        while len(batch) < count and not self.is_exhausted:
            if self._next is not None:
                size += len(self._next)
                if batch and size > byte_limit:
                    break
                batch.append(self._next)
            tick()
            self._next = next(self._results, None)
            self.is_exhausted = self._next is None
        return batch
