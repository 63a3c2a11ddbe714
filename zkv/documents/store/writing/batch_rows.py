"""Reads the index entries and documents for several statements together, and lays their changes over these rows."""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

from zkv.core.client.scan import ScanPage
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.core.shard.commands import Delete
from zkv.documents.meter import each
from zkv.documents.store.indexes.unique_keys import owner_of
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.placement import locator_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import ReadSize, read_by_ids
from zkv.documents.store.writing.pending_documents import stored_after
from zkv.documents.store.writing.row_operations import Change

Condition = CheckVersion | CheckRange
BATCH_ROWS: Final = 900  # a batch reads about so many ranges, entries and documents at most
_SPARE_ROWS: Final = 3  # of a scan, beside one entry for each statement that uses its range


class EntryRange(NamedTuple):
    """The keys of index entries from `start` to below `end`."""

    start: bytes
    end: bytes


class Lookup(NamedTuple):
    """Where all matches of a statement are: under encoded `_id`s, keys of unique entries, or ranges of entries.

    That holds only while the `guards` of the caller's form are empty.
    """

    ids: Sequence[bytes] = ()
    entries: Sequence[bytes] = ()
    ranges: Sequence[EntryRange] = ()
    bucket: int | None = None  # the probable bucket of the documents, if the statement names a shard key
    guards: Sequence[EntryRange] = ()


class Unread(Exception):
    """The outcome of a statement depends on rows that were not read."""


class BatchRows:
    """The rows that were read for some lookups, as they are after the changes so far.

    The reads need not show one moment. So a caller gets the conditions under which a result holds, and commits them.
    They describe the rows before all changes. A row that the batch has written needs none.
    """

    def __init__(self, collection: Collection) -> None:
        self._collection = collection
        self._documents: dict[bytes, Stored | None] = {}  # by encoded `_id`; None if it is absent
        self._buckets: dict[bytes, int] = {}  # of the documents that were read or written, by encoded `_id`
        self._owners: dict[bytes, bytes] = {}  # the encoded `_id` for the key of each entry
        self._sorted: list[bytes] = []  # the keys of `_owners`, if a range was scanned
        self._scanned: dict[EntryRange, CheckRange] = {}  # the part of each range that was read
        self._versions: dict[bytes, int] = {}  # of the rows that were found
        self._written: dict[bytes, bool] = {}  # whether each written row exists

    def read(self, lookups: Sequence[Lookup], run_all: RunAll) -> Steps[int]:
        """Read about as much as one commit can use, from the first lookup on, and return the number of documents."""
        keys = [key for lookup in lookups for key in lookup.entries]
        for key, row in (yield from requests.read_many_rows(keys, limits.READ_ROWS)).items():
            if row is not None:
                self._versions[key], self._owners[key] = row
        uses = Counter(chain.from_iterable((*lookup.guards, *lookup.ranges) for lookup in lookups))
        yield from self._read_ranges(uses, run_all)
        ids: dict[bytes, int | None] = {}
        for lookup in each(lookups):
            if len(ids) < BATCH_ROWS:
                ids |= dict.fromkeys(filter(None, self._ids(lookup, [])), lookup.bucket)
        guesses = {encoded: bucket for encoded, bucket in ids.items() if bucket is not None}
        yield from self._read_documents(list(ids), guesses, sum([bool(lookup.ids) for lookup in lookups]))
        return sum([stored is not None for stored in self._documents.values()])

    def candidates(self, lookup: Lookup, conditions: list[Condition]) -> Iterator[Stored]:
        """Yield the documents of a lookup in their order, and add the `conditions` for them. Raises Unread."""
        for encoded in self._ids(lookup, conditions):
            if encoded is None or encoded not in self._documents:
                raise Unread
            conditions += self.unchanged(self.key_of(encoded))
            if (stored := self._documents[encoded]) is not None:
                yield stored

    def key_of(self, encoded: bytes) -> bytes:
        """The key of the document with this encoded `_id`. With a placement, its locator stands for an absent one."""
        if not self._collection.placement:
            return document_key(self._collection, self._collection.bucket(encoded), encoded)
        if encoded in self._buckets:
            return document_key(self._collection, self._buckets[encoded], encoded)
        return locator_key(self._collection, encoded)

    def has(self, key: bytes) -> bool:
        """Whether a row is known to exist."""
        return self._written.get(key, key in self._versions)

    def unchanged(self, key: bytes) -> list[Condition]:
        """The conditions that a row is as it was read. A row that was not read must be absent."""
        return [] if key in self._written else [CheckVersion(key, self._versions.get(key, 0))]

    def apply(self, change: Change) -> None:
        """Let the following lookups see a change."""
        self._documents[change.encoded_id] = stored_after(change)
        self._buckets[change.encoded_id] = change.bucket
        self._written[change.key] = change.after is not None
        for entry in each(change.entries):
            self._written[entry.key] = not isinstance(entry, Delete)
            if self._scanned and entry.key not in self._owners:
                insort(self._sorted, entry.key)
            self._owners[entry.key] = change.encoded_id

    def _ids(self, lookup: Lookup, conditions: list[Condition]) -> Iterator[bytes | None]:
        """Yield the encoded `_id`s of a lookup. A final None says that further ones can be unread."""
        if lookup.guards and any(True for _ in self._ids(Lookup(ranges=lookup.guards), conditions)):
            yield None
            return
        yield from lookup.ids
        for key in lookup.entries:
            conditions += self.unchanged(key)
            if self.has(key):
                yield self._owners[key]
        for wanted in lookup.ranges:
            scanned = self._scanned.get(wanted)
            if scanned is not None:
                conditions.append(scanned)
                keys = self._sorted[bisect_left(self._sorted, scanned.start) : bisect_left(self._sorted, scanned.end)]
                yield from (self._owners[key] for key in each(keys) if self.has(key))
            if scanned is None or scanned.end != wanted.end:
                yield None
                return

    def _read_ranges(self, uses: Counter[EntryRange], run_all: RunAll) -> Steps[None]:
        ranges, at_once = list(uses), limits.RANGES_AT_ONCE * len(self._collection.prefixes)
        while ranges and len(self._owners) < BATCH_ROWS:
            yield from run_all([self._scan(one, uses[one] + _SPARE_ROWS) for one in ranges[:at_once]])
            del ranges[:at_once]
        self._sorted = sorted(self._owners) if self._scanned else []

    def _scan(self, wanted: EntryRange, limit: int) -> Steps[None]:
        page: ScanPage = yield requests.scan_page(wanted.start, wanted.end, limit=limit)
        newest = max([version for _, version, _ in page.rows], default=0)
        self._scanned[wanted] = CheckRange(wanted.start, page.position or wanted.end, len(page.rows), newest)
        for key, version, value in page.rows:
            owner = owner_of(key, value)
            if self._owners.setdefault(key, owner) != owner:  # it has changed since another read
                self._scanned.pop(wanted, None)
            self._versions.setdefault(key, version)

    def _read_documents(self, ids: list[bytes], guesses: dict[bytes, int], named: int) -> Steps[None]:
        """Read up to WRITE_BYTES. The first request has at least `named` documents. Those in pieces stay unread."""
        opened, size, total = OpenCollection(self._collection), ReadSize(), 0
        size.count = max(size.count, named)
        while ids and total < limits.WRITE_BYTES:
            some, ids = ids[: size.count], ids[size.count :]
            found = yield from read_by_ids(opened, some, guesses)
            size.learn(found)
            self._documents |= dict.fromkeys(some)
            for stored in found:
                self._buckets[stored.encoded_id] = stored.bucket
                total += len(stored.row.value)
                self._versions[self.key_of(stored.encoded_id)] = stored.row.version
                if stored.is_complete:
                    self._documents[stored.encoded_id] = stored
                else:
                    del self._documents[stored.encoded_id]
