"""Sorts the entries of a scan by their later fields, so that a query with a limit reads only its first documents."""

from collections.abc import Sequence

from zkv.documents.meter import ordered
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import IndexSource, Scan


class SortedEntries(IndexSource):
    """An IndexSource that reads all entries of its scan first, and then returns them sorted by `Scan.order_part`."""

    def __init__(
        self, opened: OpenCollection, bucket: int, scans: Sequence[Scan], run_all: RunAll, *, reverse: bool
    ) -> None:
        super().__init__(opened, bucket, scans, run_all, reverse=reverse, keeps_entries=True)
        [self._scan] = scans
        self._waiting: list[tuple[bytes, bytes]] = []  # the order and the encoded `_id`; at the end, the next is last

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self._ranges and not self._waiting and not self._unread

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """Return up to `limit` further `_id`s in sorted order, or an empty list while entries remain unread.

        Until all entries are read, each call reads one page of them.
        """
        assert self._entries is not None
        if self._ranges:
            for encoded in (yield from super().next_ids(limits.PAGE_ROWS)):
                values, version = self._entries[encoded]
                values = self._scan.order_part(values)
                self._entries[encoded] = values, version
                self._waiting.append((values + encoded, encoded))
            if self._ranges:
                return []
            self._waiting = ordered(self._waiting, reverse=not self.reverse)
        return [self._waiting.pop()[1] for _ in range(min(limit, len(self._waiting)))]
