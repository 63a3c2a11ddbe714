"""Reads the documents of a collection page by page: by `_id`, in the order of `_id`, or by an index.

Each first page checks the index row, so that a query never uses what another client has dropped or changed.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple, Protocol

from zkv.core.client.scan import ScanPage
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store import limits, requests
from zkv.documents.store.catalogue import is_current
from zkv.documents.store.collection import Collection, Index, index_row_keys
from zkv.documents.store.keys import BUCKETS, DOCUMENT, INDEXES
from zkv.documents.store.parallel import RunAll
from zkv.documents.store.recent_entries import RecentEntries
from zkv.documents.store.requests import Steps
from zkv.documents.store.stored_documents import Stored, document_key


class KeyRange(NamedTuple):
    """The encoded values from `low` to below `high`; `high` b"": no end."""

    low: bytes = b""
    high: bytes = b""


class ChangedCollection(Exception):
    """Another client has changed the indexes or dropped the collection."""


class Source(Protocol):
    """The documents of a collection that can match a query."""

    @property
    def is_finished(self) -> bool:
        """Whether there are no further documents."""
        ...

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """About `limit` further documents. Raises ChangedCollection."""
        ...


class IdSource:
    """The documents with these encoded `_id`s, in this order."""

    def __init__(self, collection: Collection, ids: Sequence[bytes]) -> None:
        self.is_finished = False
        self._collection = collection
        self._ids = ids
        self._size = _ReadSize()

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """See Source."""
        count = min(limit, self._size.count)
        wanted, self._ids = self._ids[:count], self._ids[count:]
        self.is_finished = not self._ids
        found = yield from read_stored(self._collection, [(self._collection.bucket(one), one) for one in wanted])
        self._size.learn(found)
        return found


class BucketSource:
    """The documents of one bucket in the order of `_id`, within a range."""

    def __init__(self, collection: Collection, bucket: int, ids: KeyRange, *, reverse: bool) -> None:
        self.is_finished = False
        self._collection = collection
        self._bucket = bucket
        self._reverse = reverse
        prefix = collection.prefixes[bucket]
        self._start = prefix + DOCUMENT + ids.low
        self._end = prefix + DOCUMENT + ids.high if ids.high else after_prefix(prefix + DOCUMENT)
        self._position: bytes | None = None
        self._is_first = True

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """See Source. The index row lies directly before the documents, so a scan of all reads it at no cost."""
        prefix = self._collection.prefixes[self._bucket]
        start, is_first = self._start, self._is_first
        self._is_first = False
        if is_first and not self._reverse and start == prefix + DOCUMENT:
            start = prefix + INDEXES
        elif is_first:
            yield from check_indexes(self._collection, [self._bucket])
        page: ScanPage = yield requests.scan_page(
            start, self._end, limit=limit + (start != self._start), reverse=self._reverse, position=self._position
        )
        self._position = page.position
        self.is_finished = page.position is None
        rows = page.rows
        if start != self._start:
            row = Row(rows[0][1], rows[0][2]) if rows and rows[0][0] == start else None
            _require_current(self._collection, self._bucket, row)
            rows = rows[1:]
        skipped = len(prefix) + 1
        return [Stored(self._bucket, key[skipped:], Row(version, value)) for key, version, value in rows]


class IndexSource:
    """The documents of one bucket by an index, within ranges of its values, in order."""

    def __init__(
        self,
        collection: Collection,
        bucket: int,
        index: Index,
        ranges: Sequence[KeyRange],
        run_all: RunAll,
        *,
        reverse: bool = False,
    ) -> None:
        self._collection = collection
        self._bucket = bucket
        self._index = index
        self._ranges = list(reversed(ranges)) if reverse else list(ranges)
        self.run_all = run_all
        self._reverse = reverse
        self._position: bytes | None = None
        self.unread: Sequence[bytes] = ()  # the encoded `_id`s of documents whose entries were read
        self._size = _ReadSize()
        self._seen: set[bytes] | None = set() if index.is_multikey else None

    @property
    def is_finished(self) -> bool:
        """See Source."""
        return not self._ranges and not self.unread

    @property
    def lookup(self) -> tuple[bytes, bytes]:
        """The first range of keys."""
        (low, high), *_ = self._ranges
        prefix = self._collection.prefixes[self._bucket] + self._index.prefix
        return prefix + low, high

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """See Source."""
        count = min(limit, self._size.count)
        unread = self.unread or (yield from self.next_ids(count))
        ids, self.unread = unread[:count], unread[count:]
        if not ids:
            yield from check_indexes(self._collection, [self._bucket])
            return []
        return (yield from self.read(ids))

    def read(self, ids: Sequence[bytes]) -> Steps[list[Stored]]:
        """The documents with these encoded `_id`s. Raises ChangedCollection."""
        found = yield from read_stored(self._collection, [(self._bucket, one) for one in ids])
        self._size.learn(found)
        return found

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """The encoded `_id`s of the next entries, each once. The caller checks the index row afterwards.

        Several ranges, such as those of `$in`, are read at once.
        """
        reads = [
            self._read_range(one, self._position if place == 0 else None, limit)
            for place, one in enumerate(self._ranges[: limits.RANGES_AT_ONCE])
        ]
        pages = yield from self.run_all(reads)
        ids: list[bytes] = []
        for page in pages:
            ids += self._new(self._ids_in(page))
            self._position = page.position
            if page.position is not None:
                break  # the order requires the rest of this range first
            del self._ranges[0]
        return ids

    def _read_range(self, one: KeyRange, position: bytes | None, limit: int) -> Steps[ScanPage]:
        prefix = self._collection.prefixes[self._bucket] + self._index.prefix
        end = prefix + one.high if one.high else after_prefix(prefix)
        page: ScanPage = yield requests.scan_page(
            prefix + one.low, end, limit=limit, reverse=self._reverse, position=position
        )
        return page

    def _ids_in(self, page: ScanPage) -> Iterator[bytes]:
        skipped = len(self._collection.prefixes[self._bucket] + self._index.prefix)
        if self._index.is_unique:
            return (value for _, _, value in page.rows)
        return (key[skipped + int.from_bytes(value, "big") :] for key, _, value in page.rows)

    def _new(self, ids: Iterable[bytes]) -> Iterator[bytes]:
        for one in ids:
            if self._seen is None or one not in self._seen:
                yield one
            if self._seen is not None:
                self._seen.add(one)


class LookupSource:
    """The documents of an IndexSource with one range. Those that it had the last time are read with the index."""

    def __init__(self, source: IndexSource, recent: RecentEntries) -> None:
        self._source = source
        self._recent = recent
        self._is_first = True

    @property
    def is_finished(self) -> bool:
        """See Source."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """See Source."""
        if not self._is_first:
            return (yield from self._source.next_page(limit))
        self._is_first = False
        lookup = self._source.lookup
        guessed = self._recent.find(lookup)[:limit]
        if not guessed:
            page = yield from self._source.next_page(limit)
            self._recent.learn(lookup, [stored.encoded_id for stored in page])
            return page
        steps: list[Steps[Any]] = [self._source.next_ids(limit), self._source.read(guessed)]
        ids, page = yield from self._source.run_all(steps)
        if tuple(ids) != guessed:
            self._recent.learn(lookup, ids)
            self._source.unread = ids
            page = yield from self._source.next_page(limit)
        return page


def read_stored(collection: Collection, wanted: Sequence[tuple[int, bytes]]) -> Steps[list[Stored]]:
    """The documents with these buckets and encoded `_id`s, in this order, without those that do not exist.

    Large ones are not complete.
    """
    buckets = sorted({bucket for bucket, _ in wanted})
    keys = {place: document_key(collection, *place) for place in wanted}
    rows = yield requests.read_rows([*index_row_keys([collection.prefixes[one] for one in buckets]), *keys.values()])
    for bucket in buckets:
        _require_current(collection, bucket, rows[collection.prefixes[bucket] + INDEXES])
    found = [(bucket, encoded, rows[key]) for (bucket, encoded), key in keys.items()]
    return [Stored(bucket, encoded, row) for bucket, encoded, row in found if row is not None]


def check_indexes(collection: Collection, buckets: Sequence[int]) -> Steps[None]:
    """Raise ChangedCollection unless the index rows are those that the collection was read with."""
    rows = yield requests.read_rows(index_row_keys([collection.prefixes[bucket] for bucket in buckets]))
    for bucket, row in zip(buckets, rows.values(), strict=True):
        _require_current(collection, bucket, row)


def _require_current(collection: Collection, bucket: int, row: Row | None) -> None:
    if not is_current(collection, bucket, row):
        raise ChangedCollection


class _ReadSize:
    """How many documents to read at once, by the sizes of those before."""

    def __init__(self) -> None:
        self.count = limits.FIRST_PAGE_ROWS

    def learn(self, found: Sequence[Stored]) -> None:
        """Aim at limits.READ_BYTES, and at most double the number."""
        if found:
            average = sum(len(one.row.value) for one in found) // len(found) + 1
            self.count = max(1, min(limits.READ_BYTES // average, 2 * self.count, limits.READ_ROWS - BUCKETS))
