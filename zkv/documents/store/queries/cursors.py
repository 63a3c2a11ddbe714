"""Cursors: the results of a query as BSON, in batches."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, Final, Protocol

from zkv.documents.meter import tick
from zkv.documents.query.used_paths import find_paths
from zkv.documents.store.copies import asks
from zkv.documents.store.layout.bson_codec import Document, encode, encode_result
from zkv.documents.store.layout.page_decoding import exact_fields
from zkv.documents.store.layout.pages import Page, as_page
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches

BATCH_BYTES_MAX: Final = 16 * 1024 * 1024
_DECODED_BYTES_MAX: Final = 1024 * 1024  # of the BSON in a batch; decoded documents take several times as much
_NO_PAGE: Final = as_page(())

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


class Batch(list[bytes]):
    """Results as BSON. `results` has the same ones, but decoded where a filter has done that. The caller owns these."""

    def __init__(self) -> None:
        self.results: list[bytes | Document] = []


class FindCursor:
    """The `Cursor` of `find`. Without a projection, it returns documents as they are stored.

    `spec` is what the projection was compiled from. With it, only the fields that the projection uses are decoded.
    """

    def __init__(self, matches: Matches, projection: Projection | None, spec: Mapping[str, Any] | None = None) -> None:
        if spec:
            matches.used_paths = find_paths(spec)
        matches.is_returned_whole = projection is None
        self._matches = matches
        self._projection = projection
        self._read = _NO_PAGE  # the matches that no batch has had yet

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._matches.is_finished and not self._read

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return up to `count` further results as BSON. Only the first batch is checked to show one moment."""
        if count and not self._matches.is_begun:
            first = partial(self._first_batch, count, byte_limit)
            ask = asks.results(count, byte_limit, decodes=self._matches.query.form is not None)
            return asks.at_one_moment(self._matches, ask, first)
        return self._batch(count, byte_limit)

    def _first_batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        self._read = _NO_PAGE
        return self._batch(count, byte_limit)

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        batch = Batch()
        size = 0
        while len(batch) < count and not self.is_exhausted:
            page = self._read or as_page((yield from self._matches.next_page(count - len(batch))))
            contents = self._contents(page, count - len(batch), byte_limit - size)
            size += sum(map(len, contents))
            if size > byte_limit and len(batch) + len(contents) > 1:
                contents = contents[:-1]
            decoded: Sequence[Document] = ()
            if self._projection is None and size <= _DECODED_BYTES_MAX:
                # An unfinished query keeps the last document of a page as its position, so the caller gets a copy.
                decoded = page.documents if self._matches.is_finished else page.documents[:-1]
            batch += contents
            batch.results += [*decoded[: len(contents)], *contents[len(decoded) :]]
            self._read = page[len(contents) :]
            if batch and size > byte_limit:
                break
        return batch

    def _contents(self, page: Page, count: int, room: int) -> Sequence[bytes]:
        """Return the first `count` results of the page, but none after the one that exceeds `room` bytes."""
        if self._projection is None:
            stored = page.contents[:count]
            return stored[: bisect_right(list(accumulate(map(len, stored))), room) + 1]
        contents: list[bytes] = []
        for document in exact_fields(page[:count], self._matches.used_paths):
            tick()
            contents.append(encode(self._projection(document)))
            room -= len(contents[-1])
            if room < 0:
                break
        return contents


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
