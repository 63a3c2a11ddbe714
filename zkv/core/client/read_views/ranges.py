"""Reads ranges of rows page by page, from the serving table or from a snapshot. No large value is loaded."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from zkv import limits
from zkv.core.client.scan import Scan, ScanRow, encode_cursor
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin
from zkv.core.client.transactions.snapshot_requests import CloseRequest, DirectRequest, PinnedWindow, SnapshotRequest
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.read_views.messages import PINNED_KEYS_MAX, PinnedPage
from zkv.core.shardmap.partitioner import after_prefix, partition_key

StoredRow = tuple[bytes, int, StoredValue]
Page = tuple[Sequence[StoredRow], bytes | None]  # with the partition key at which the next page begins
PAGE_ROWS: Final = limits.SCAN_PAGE_ROWS_MAX


class Pages:
    """The rows of the partition keys [start, end). `fetch` reads the first page of such a range."""

    def __init__(self, fetch: Callable[[bytes, bytes], Steps[Page]], start: bytes, end: bytes) -> None:
        self._fetch = fetch
        self._position: bytes | None = start
        self._end = end

    def next(self) -> Steps[Sequence[StoredRow]]:
        """Return the next rows. The result is empty only at the end."""
        rows: Sequence[StoredRow] = ()
        while not rows and self._position is not None and (not self._end or self._position < self._end):
            rows, self._position = yield from self._fetch(self._position, self._end)
        return rows

    def all(self) -> Steps[list[ScanRow]]:
        """Return all further rows, with the first bytes of large values."""
        found: list[ScanRow] = []
        while rows := (yield from self.next()):
            found += [(key, version, first_bytes(value)) for key, version, value in rows]
        return found

    def prefixes(self, prefix_of: Callable[[bytes, bytes], bytes]) -> Steps[set[bytes]]:
        """Return the key prefixes that `prefix_of` finds in rows, and skip further pages with a known prefix."""
        found: set[bytes] = set()
        while rows := (yield from self.next()):
            prefixes = [prefix_of(key, first_bytes(value)) for key, _, value in rows]
            found.update(filter(None, prefixes))
            if prefixes[-1] and self._position is not None:
                self._position = max(self._position, after_prefix(prefixes[-1]))
        return found


def live_pages(table: str, start: bytes, end: bytes) -> Pages:
    """The present rows of the partition keys [start, end), in a table of either partitioner."""

    def fetch(start: bytes, end: bytes) -> Steps[Page]:
        cursor = encode_cursor(start, reverse=False)
        request = Scan(table, cursor=cursor, page_size=PAGE_ROWS, headers=True).next_request()
        assert request is not None
        page = yield from result_of(request)
        return [row for row in page.rows if not end or partition_key(page.partitioner, row[0]) < end], page.position

    return Pages(fetch, start, end)


class Snapshot:
    """Rows of one range table as of one moment. After an error, the client closes it when nothing refers to it."""

    def __init__(self, opened: OpenSnapshot) -> None:
        self._opened = opened
        ((_, self._pins),) = opened.tables.values()

    def pages(self, prefix: bytes) -> Pages:
        """The rows with this prefix."""
        return self.between(prefix, after_prefix(prefix))

    def between(self, start: bytes, end: bytes) -> Pages:
        """The rows [start, end)."""
        return Pages(self._fetch, start, end)

    def read(self, keys: Iterable[bytes]) -> Steps[dict[bytes, tuple[int, StoredValue]]]:
        """Return the version and the value of each of these rows that exists."""
        found: dict[bytes, tuple[int, StoredValue]] = {}
        left = sorted(set(keys))
        while left:
            pin = self._pin(left[0])
            count = min(bisect_left(left, pin.info.end) if pin.info.end else len(left), PINNED_KEYS_MAX)
            page: PinnedPage = yield DirectRequest(self._opened.number, pin, left[:count])
            found |= {key: (version, value) for key, version, value in page.rows}
            del left[: bisect_left(left, page.resume) if page.resume else count]
        return found

    def close(self) -> Steps[None]:
        """Release the snapshot on the nodes."""
        yield CloseRequest(self._opened.number)

    def _fetch(self, start: bytes, end: bytes) -> Steps[Page]:
        pin = self._pin(start)
        page: PinnedPage = yield DirectRequest(self._opened.number, pin, PinnedWindow(start, end, PAGE_ROWS, False))
        return page.rows, page.resume or pin.info.end or None

    def _pin(self, key: bytes) -> ShardPin:
        return self._pins[bisect_right(self._pins, key, key=lambda pin: pin.info.start) - 1]


def take_snapshot(table: str, prefix: bytes = b"", *, wants_spares: bool = False) -> Steps[Snapshot]:
    """Take a snapshot of the shards that have keys with this prefix. For `wants_spares`, see SnapshotRequest."""
    return Snapshot((yield SnapshotRequest([table], prefix=prefix, wants_spares=wants_spares)))


def first_bytes(value: StoredValue) -> bytes:
    """The value, or the beginning of a large value."""
    return value.first if isinstance(value, LargeValue) else value
