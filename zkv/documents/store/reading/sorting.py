"""Sorts documents in memory, page by page: no step takes long, so other operations of the process go on."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from heapq import merge
from itertools import count, islice
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, ticking
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store import limits
from zkv.documents.store.stored_documents import Stored

Entry = tuple[Any, int, Stored]  # the sort key, and a number that no other entry has


_ticked: Callable[[Entry], Entry] = ticking(lambda entry: entry)


class SortedDocuments:
    """Documents in the order of `sort_key`. `most`: only the first so many are needed; None: all."""

    def __init__(self, sort_key: Callable[[Mapping[str, Any]], Any], most: int | None) -> None:
        self.left = 0  # documents that `take` has not returned
        self._sort_key = sort_key
        self._most = most
        self._pages: list[list[Entry]] = []  # each in order
        self._bytes = 0
        self._hold = Hold()
        self._numbers = count()
        self._merged: Iterator[Entry] | None = None

    def add(self, page: Sequence[Stored]) -> None:
        """Add documents. Raises DocumentError if they need too much memory."""
        entries = [(self._sort_key(stored.document), next(self._numbers), stored) for stored in each(page)]
        for stored in page:
            stored.forget_document()
        entries.sort()
        self._pages.append(entries)
        self._bytes += sum(len(stored.row.value) for stored in page)
        self.left += len(page)
        if self._most is not None and (
            self.left > 2 * self._most + limits.SORT_TRIM_ROWS or self._bytes > limits.SORT_BYTES_MAX
        ):
            kept = list(map(_ticked, islice(merge(*self._pages), self._most)))
            self._pages, self.left = [kept], len(kept)
            self._bytes = sum(len(stored.row.value) for _, _, stored in kept)
        self._hold.add(self._bytes + 2 * OBJECT_BYTES * self.left - self._hold.size)
        if self._bytes > limits.SORT_BYTES_MAX:
            what = f"Sort exceeded memory limit of {limits.SORT_BYTES_MAX} bytes; create an index in this order"
            raise DocumentError(what, Code.QueryExceededMemoryLimitNoDiskUseAllowed)

    def take(self, wanted: int) -> list[Stored]:
        """The next documents."""
        if self._merged is None:
            self._merged = merge(*self._pages)
            self.left = self.left if self._most is None else min(self.left, self._most)
        found = [stored for _, _, stored in map(_ticked, islice(self._merged, min(wanted, self.left)))]
        self.left -= len(found)
        return found
