"""Sorts the documents of a query page by page, so that no step blocks the other operations of the process."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

from zkv.documents.aggregation.stages.selecting import SORT_MEMORY
from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.sizes import OBJECT_BYTES, Size
from zkv.documents.spilling.sorter import Sorter
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.stored_documents import Stored


class SortedDocuments:
    """Collects documents, and returns them in the order of their keys. If `most` is given, it keeps only that many."""

    def __init__(self, most: int | None, disk: Disk | None) -> None:
        self.left = 0  # documents that `take` has not returned
        self._most = most
        self._sorter = Sorter(disk, SORT_MEMORY, most, _size)
        self._sorted: Iterator[Stored] | None = None

    def add(self, page: Sequence[Stored], keys: Iterable[Any]) -> None:
        """Add a page of documents with their sort keys.

        Raises DocumentError if the documents need too much memory or disk space.
        """
        sorter = self._sorter
        for place, key in enumerate(keys):
            if sorter.bound is None or key < sorter.bound:
                stored = page[place]
                stored.forget_document()
                sorter.add(key, stored)
        self.left = self._sorter.count if self._most is None else min(self._sorter.count, self._most)

    def reorder(self, count: int, places: Callable[[Sequence[Stored]], Iterable[int]]) -> None:
        """Give the first `count` documents the order of their `places`. All documents must have been added."""
        rest = self._sorter.items()
        first = list(islice(rest, min(count, self.left)))
        self._sorted = chain(map(first.__getitem__, places(first)), rest)

    def take(self, wanted: int) -> list[Stored]:
        """Remove and return the next `wanted` documents in order, or fewer at the end or above limits.PAGE_BYTES.

        Raises DocumentError if an earlier call has failed.
        """
        self._sorted = self._sorted or self._sorter.items()
        found: list[Stored] = []
        size = 0
        for stored in islice(self._sorted, min(wanted, self.left)):
            found.append(stored)
            size += len(stored.row.value)
            if size > limits.PAGE_BYTES:
                break
        if not found and wanted and self.left:  # the caller goes on after an error
            raise failed_before()
        self.left -= len(found)
        return found


def failed_before() -> DocumentError:
    """Build the error for a request to a cursor whose earlier batch has failed."""
    return DocumentError("an earlier batch of this cursor failed; repeat the query", Code.QueryPlanKilled)


def _size(stored: Stored) -> Size:
    return Size(len(stored.row.value), len(stored.row.value) + OBJECT_BYTES)
