"""The basic sources, which read documents page by page: by `_id`, in the order of `_id`, or through an index.

Each page is confirmed by its bucket's index row, which is read with the page or after it: see OpenCollection.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import filterfalse, takewhile
from operator import getitem, itemgetter
from typing import Any, Final, NamedTuple, Protocol

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import each, tick
from zkv.documents.store.caches.recent_documents import RecentEntries
from zkv.documents.store.indexes.entries import KEPT_BYTES
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.buckets import BUCKETS
from zkv.documents.store.layout.collection import Index, index_row_keys
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.piece_headers import has_header, is_header
from zkv.documents.store.layout.placement import locator_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import CONTENT_OF, Stored
from zkv.documents.store.sources.bare_ids import BareId, has_exact_type
from zkv.documents.store.sources.bson_prefilters import RawTest
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.entry_prefilters import EntryTest
from zkv.documents.values.keys import encoded_size

_new_tuple: Final = tuple.__new__  # takes half the time of the constructor of a NamedTuple
_SHORT_BYTES: Final = KEPT_BYTES // 2  # of an entry with its `_id`; below what any `OrderedSource` takes for long


class KeyRange(NamedTuple):
    """A range of encoded values, from `low` to below `high`. An empty `high` means that there is no upper end."""

    low: bytes = b""
    high: bytes = b""

    def has(self, key: bytes) -> bool:
        """Whether the key lies in the range."""
        return self.low <= key and (not self.high or key < self.high)

    def within(self, other: "KeyRange") -> "KeyRange | None":
        """Return the keys that lie in both ranges, or None if there are none."""
        both = KeyRange(max(self.low, other.low), min(self.high or other.high, other.high or self.high))
        return both if both.has(both.low) else None


class Scan(NamedTuple):
    """The ranges to read in the index `by`, ascending and without overlaps.

    - `skipped`: the number of leading bytes that are equal in all entries, which a merge ignores.
    - `test`: entries that fail it are left out.
    - `skipped_fields`: the number of leading fields that a sort of the entries ignores.
    - `replaced`: all entries begin with the first bytes, and are merged as if they began with the second.
    - `window`: only the keys within it are read. Unlike the ranges, it can divide equal entries by their `_id`.
    """

    by: Index
    ranges: tuple[KeyRange, ...]
    skipped: int = 0
    test: EntryTest | None = None
    skipped_fields: int = 0
    replaced: tuple[bytes, bytes] | None = None
    window: KeyRange | None = None

    def order_part(self, values: bytes) -> bytes:
        """Return an entry's encoded values without the leading `skipped_fields` and `skipped` bytes, for sorting."""
        if self.replaced is not None:
            values = self.replaced[1] + values.removeprefix(self.replaced[0])
        for _, descending in self.by.fields[: self.skipped_fields]:
            values = values[encoded_size(values, descending=descending) :]
        return values[self.skipped :]


class Source(Protocol):
    """Returns, page by page, the documents that can match a query. The caller still applies the filter."""

    @property
    def is_finished(self) -> bool:
        """Whether there are no further documents."""
        ...

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return about `limit` further documents, or none although more follow. Raises ChangedCollection."""
        ...


class IdSource:
    """A `Source` of the documents with these encoded `_id`s, in this order."""

    def __init__(self, opened: OpenCollection, ids: Sequence[bytes]) -> None:
        self.is_finished = False
        self._opened = opened
        self._ids = ids
        self._size = ReadSize()

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Read the documents for up to `limit` further `_id`s, and leave out those that do not exist."""
        count = min(limit, self._size.count)
        wanted, self._ids = self._ids[:count], self._ids[count:]
        self.is_finished = not self._ids
        if not wanted:
            return []
        found = yield from read_by_ids(self._opened, wanted)
        self._size.learn(found)
        return found


class BucketSource:
    """A `Source` that scans one bucket in the order of `_id`, within the range `ids`.

    Documents that fail the prefilter `test` are left out, unless they are stored in pieces.
    """

    def __init__(
        self, opened: OpenCollection, bucket: int, ids: KeyRange, *, reverse: bool, test: RawTest | None = None
    ) -> None:
        self._test = test
        self.is_finished = False
        self._opened = opened
        self._bucket = bucket
        self._reverse = reverse
        self._prefix = prefix = opened.collection.prefixes[bucket]
        self._start = prefix + DOCUMENT + ids.low
        self._end = prefix + DOCUMENT + ids.high if ids.high else after_prefix(prefix + DOCUMENT)
        self._position: bytes | None = None

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Scan the next page. The index row precedes the documents, so a full scan gets it with its first page."""
        has_index_row = self._position is None and not self._reverse and self._start == self._prefix + DOCUMENT
        has_index_row = has_index_row and not self._opened.collection.has_roots
        start = self._prefix + INDEXES if has_index_row else self._start
        rows_max = min(limit, limits.PAGE_ROWS) + has_index_row
        page: ScanPage = yield requests.scan_page(
            start, self._end, limit=rows_max, reverse=self._reverse, position=self._position
        )
        self._position = page.position
        self.is_finished = page.position is None
        rows = page.rows
        if has_index_row and rows and rows[0][0] == start:
            yield from self._opened.confirm(self._bucket, Row(rows[0][1], rows[0][2]))
            rows = rows[1:]
        else:
            yield from self._opened.check_page(self._bucket)
        found = Page(rows, partial(_stored, self._bucket, len(self._prefix) + 1), [row[2] for row in rows])
        if (test := self._test) is None or not rows:
            return found
        tick()
        if has_header(found.contents):
            found = found.only([is_header(content) or test(content) for content in found.contents])
        else:
            found = found.only(list(map(test, found.contents)))
        self._opened.passed += len(rows) - len(found)
        return found


def _stored(bucket: int, skipped: int, row: ScanRow) -> Stored:
    """Convert a scanned row to a document. `skipped` is the length of the key before the encoded `_id`."""
    return Stored(bucket, row[0][skipped:], _new_tuple(Row, row[1:]))


class IndexSource:
    """A `Source` that reads the index entries of one bucket, scan by scan, and then their documents.

    Invariant: each document comes once, even if it has several entries or gets a new one during the read. `_seen` has
    the `_id`s so far. With `keeps_entries`, the source remembers the entry of each document for `take_entries`.

    A caller sets `needs_only_ids` if each entry belongs to a match, and a `BareId` suffices for it.
    """

    needs_only_ids = False
    has_guessed = False  # it has named documents of which it has not read all entries

    def __init__(
        self,
        opened: OpenCollection,
        bucket: int,
        scans: Sequence[Scan],
        run_all: RunAll,
        *,
        reverse: bool = False,
        keeps_entries: bool = False,
    ) -> None:
        self.run_all = run_all
        self.reverse = reverse
        self._unread: Sequence[bytes] = ()  # the encoded `_id`s of documents whose entries were read
        self._opened = opened
        self._bucket = bucket
        self._prefix = opened.collection.prefixes[bucket]
        self._ranges = [(scan, one) for scan in scans for one in (scan.ranges[::-1] if reverse else scan.ranges)]
        if scans and scans[0].window is not None:
            self._ranges = [(scan, part) for scan, one in self._ranges if (part := one.within(scan.window or one))]
        self._position: bytes | None = None
        self._size = ReadSize()
        self._seen: set[bytes] = set()
        self._least_rows = 0  # of a page; they grow while entries fail their test
        self._entries: dict[bytes, tuple[bytes, int]] | None = {} if keeps_entries else None

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self.has_entries and not self._unread

    @property
    def has_entries(self) -> bool:
        """Whether `next_ids` can name further documents."""
        return bool(self._ranges)

    @property
    def seen(self) -> set[bytes]:
        """The encoded `_id`s so far, with those of the sources that share them."""
        return self._seen

    @property
    def lookup(self) -> tuple[bytes, bytes]:
        """The first range of keys, which identifies this lookup in `RecentEntries`. Ask before the first page."""
        scan, (low, high) = self._ranges[0]
        return self._prefix + scan.by.prefix + low, high

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Read about `limit` further index entries, and return their documents."""
        if not self.needs_only_ids:
            unread = self._unread or (yield from self.next_ids(min(limit, self._size.count)))
            return (yield from self.page_of(unread, limit))
        unread = self._unread or (yield from self.next_ids(min(limit, limits.PAGE_ROWS)))
        bare = yield from self._bare_ids(unread[:limit])
        self._unread = unread[len(bare) :]
        return bare or (yield from self.page_of(unread, limit))

    def page_of(self, unread: Sequence[bytes], limit: int) -> Steps[list[Stored]]:
        """Read the documents for the first `_id`s in `unread`, a result of `next_ids`. Later pages have the rest."""
        count = min(limit, self._size.count)
        ids, self._unread = unread[:count], unread[count:]
        if not ids:
            yield from self._opened.check([self._bucket])
            return []
        return (yield from self.read(ids))

    @property
    def can_skip(self) -> bool:
        """Whether `skip` can go on. It stops at a long entry, whose place in the order only the documents tell."""
        return self._opened.expired is not None and not self.is_finished and all(map(self._is_short, self._unread[:1]))

    def skip(self, count: int, limit: int) -> Steps[list[bytes]]:
        """Pass up to `count` documents by their entries alone, and return their encoded `_id`s.

        It reads about `limit` entries, and later pages have the rest. The caller checks the index row afterwards.
        """
        unread = self._unread or (yield from self.next_ids(limit))
        passed = list(takewhile(self._is_short, unread[:count]))
        self._unread = unread[len(passed) :]
        if self._entries is not None:
            for encoded in passed:
                del self._entries[encoded]
        return passed

    def read(self, ids: Sequence[bytes]) -> Steps[list[Stored]]:
        """Read the documents with these encoded `_id`s, and leave out absent ones. Raises ChangedCollection."""
        found_in = self._opened.found_in
        if found_in and all(one in found_in for one in ids):  # `moved_documents` finds those that have left
            found = yield from read_stored(self._opened, [(found_in.pop(one), one) for one in ids])
        else:
            found = yield from read_by_ids(self._opened, ids)
        self._size.learn(found)
        return found

    def share_documents(self, other: "IndexSource") -> None:
        """Share the seen `_id`s with another source, so that only one of them returns each document.

        Call this before the first page. It is needed because a document can have entries in several buckets.
        """
        self._seen = other._seen

    def count(self, most: int | None = None) -> Steps[int]:
        """Count documents by their entries alone, with those of sources that share their `_id`s with this one.

        Reading stops once the count has reached `most`, so the result can exceed it. The caller must check the index
        row.
        """
        while self.has_entries and (most is None or len(self._seen) < most):
            yield from self.next_ids(min(most or limits.PAGE_ROWS, limits.PAGE_ROWS))
        return len(self._seen)

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """Scan further index entries, and return the encoded `_id`s of those that are new and pass the scan's test.

        Several ranges, such as those of `$in`, are read at once, so the result can exceed `limit`. It can also be empty
        before the end. The caller checks the index row afterwards.
        """
        rows = limit if limit > self._least_rows else self._least_rows
        reads = [
            self._read_range(*one, self._position if place == 0 else None, rows)
            for place, one in enumerate(self._ranges[: limits.RANGES_AT_ONCE])
        ]
        pages = yield from self.run_all(reads)
        ids: list[bytes] = []
        for page in pages:
            ids += self._new_ids(self._ranges[0][0], page)
            self._position = page.position
            if page.position is not None:
                break  # the order requires the rest of this range first
            del self._ranges[0]
        return ids

    def take_entries(self, ids: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[int]]:
        """Return and forget the encoded values and the versions of the entries by which these documents were found.

        A version is 0 if the bucket has a root, because the entry and the document can then be in different shards.
        """
        assert self._entries is not None
        if not ids:
            return (), ()
        values, versions = zip(*map(self._entries.pop, ids), strict=True)
        return values, [0] * len(ids) if self._opened.collection.has_roots else versions

    def note_left_out(self) -> None:
        """Record that a document is left out, because its entry has moved."""
        self._opened.has_left_out = True

    def _is_short(self, encoded_id: bytes) -> bool:
        """Whether the entry alone gives the document's place in the order, or no order is needed."""
        return self._entries is None or len(self._entries[encoded_id][0]) + len(encoded_id) <= _SHORT_BYTES

    def _bare_ids(self, ids: Sequence[bytes]) -> Steps[list[Stored]]:
        """Return a `BareId` for each of these `_id`s, or nothing if the documents must be read."""
        if not ids or self._opened.expired is None:
            return []
        if not all(map(has_exact_type, ids)) or not all(map(self._is_short, ids)):
            return []
        yield from self._opened.check([self._bucket])
        collection = self._opened.collection
        if any(index not in collection.indexes for index in self._opened.indexes):
            return []  # if it has become multikey, an entry can belong to a document that does not match
        return [BareId(collection.bucket(one), one) for one in each(ids)]

    def _read_range(self, scan: Scan, one: KeyRange, position: bytes | None, limit: int) -> Steps[ScanPage]:
        prefix = self._prefix + scan.by.prefix
        end = prefix + one.high if one.high else after_prefix(prefix)
        page: ScanPage = yield requests.scan_page(
            prefix + one.low, end, limit=limit, reverse=self.reverse, position=position
        )
        self._opened.keys_examined += len(page.rows)
        return page

    def _new_ids(self, scan: Scan, page: ScanPage) -> list[bytes]:
        index, test, expired = scan.by, scan.test, self._opened.expired
        if test is not None or expired:
            self._least_rows = min(max(2 * self._least_rows, limits.FIRST_PAGE_ROWS), limits.PAGE_ROWS)
        if not page.rows:
            return []
        found, values, versions = _split_entries(page.rows, len(self._prefix) + len(index.prefix), index)
        if test is not None:
            places = test.passing(values, found)
            found, values = [found[at] for at in places], [values[at] for at in places]
            versions = [versions[at] for at in places]
        if scan.replaced is not None:
            values = [scan.replaced[1] + one.removeprefix(scan.replaced[0]) for one in values]
        ids = list(filterfalse(self._seen.__contains__, dict.fromkeys(found)))
        if expired:
            ids = list(filterfalse(expired.__contains__, ids))
        self._seen.update(ids)
        if self._entries is not None:
            entries = list(zip(values, versions, strict=True))
            if len(ids) < len(found):
                first_entries = dict(zip(reversed(found), reversed(entries), strict=True))
                entries = [first_entries[one] for one in ids]
            self._entries.update(zip(ids, entries, strict=True))
        opened = self._opened
        if opened.collection.placement and len(opened.buckets) > 1 and not opened.collection.is_global(index):
            opened.found_in.update(dict.fromkeys(ids, self._bucket))
        return ids


def _split_entries(
    rows: Sequence[ScanRow], start: int, index: Index
) -> tuple[Sequence[bytes], Sequence[bytes], Sequence[int]]:
    """Return the encoded `_id`s, the encoded values and the versions of entries whose values begin at `start`."""
    keys, versions, contents = zip(*rows, strict=True)
    rests = list(map(itemgetter(slice(start, None)), keys))
    if index.is_unique:
        return contents, rests, versions
    lengths = map(int.from_bytes, contents)
    values: list[Any] = list(map(getitem, rests, map(slice, lengths)))
    return list(map(bytes.removeprefix, rests, values)), values, versions


class LookupSource:
    """Wraps an IndexSource with one range, and saves a round trip by guessing its documents from the last time.

    The guessed documents are read together with the index, so they can be older than their entries. That is why this
    serves only queries that want any one matching document.
    """

    def __init__(self, source: IndexSource, recent: RecentEntries) -> None:
        self._source = source
        self._recent = recent
        self._is_first = True

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Return the next documents.

        The first call reads the documents that this lookup found last time, together with the index. If the index names
        other documents, it reads those instead.
        """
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
            page = yield from self._source.page_of(ids, limit)
        return page


def read_by_ids(
    opened: OpenCollection, ids: Sequence[bytes], guesses: Mapping[bytes, int] | None = None
) -> Steps[list[Stored]]:
    """Read documents as `read_stored` does, but find their buckets. Those outside `opened.buckets` may be left out.

    `guesses` has the probable buckets of some documents. A right guess saves the read of the locator.
    """
    collection = opened.collection
    if len(opened.buckets) == 1:
        bucket = opened.buckets[0]
        return read_stored(opened, [(bucket, one) for one in ids])
    if collection.placement:
        return _read_located(opened, ids, guesses or {})
    return read_stored(opened, [(collection.bucket(one), one) for one in ids])


def _read_located(opened: OpenCollection, ids: Sequence[bytes], guesses: Mapping[bytes, int]) -> Steps[list[Stored]]:
    """Follow the locators. A document that is not where its locator says can have moved, so that is read again."""
    found: dict[bytes, Stored] = {}
    followed: dict[bytes, Row] = {}
    wanted, missing = [(guesses[one], one) for one in ids if one in guesses], ids
    while missing:
        if wanted:
            found |= {stored.encoded_id: stored for stored in (yield from read_stored(opened, wanted))}
        locators = yield from _read_locators(opened, [one for one in missing if one not in found])
        missing = [one for one, row in locators.items() if row != followed.get(one)]
        wanted = [(locators[one].value[0], one) for one in missing]
        followed = locators
    return [found[one] for one in ids if one in found]


def _read_locators(opened: OpenCollection, ids: Sequence[bytes]) -> Steps[dict[bytes, Row]]:
    if not ids:
        return {}
    collection = opened.collection
    homes = sorted(set(map(collection.bucket, ids)))
    keys = {one: locator_key(collection, one) for one in ids}
    index_keys = index_row_keys([collection.roots[home] for home in homes])
    rows = yield requests.read_rows([*index_keys, *keys.values()])
    for home, key in zip(homes, index_keys, strict=True):
        yield from opened.confirm(home, rows[key])
    found = {one: rows[key] for one, key in keys.items() if rows[key] is not None}
    if len(found) < len(keys):
        yield from opened.confirm_absence(homes)
    return found


def read_stored(opened: OpenCollection, wanted: Sequence[tuple[int, bytes]]) -> Steps[list[Stored]]:
    """Read documents by their (bucket, encoded `_id`), in this order, together with the index rows.

    Absent documents are left out. A large document has only its header: see `large_documents`.
    """
    prefixes, roots = opened.collection.prefixes, opened.collection.roots
    keys = {prefixes[one[0]] + DOCUMENT + one[1]: one for one in wanted}
    buckets = sorted(dict(wanted))
    index_keys = [roots[bucket] + INDEXES for bucket in buckets]
    rows = yield requests.read_rows([*index_keys, *keys])
    for bucket, key in zip(buckets, index_keys, strict=True):
        yield from opened.confirm(bucket, rows[key])
    stored = [Stored(bucket, encoded, row) for key, (bucket, encoded) in keys.items() if (row := rows[key])]
    if len(stored) < len(keys):
        yield from opened.confirm_absence(buckets)
    return stored


class ReadSize:
    """Adapts `count`, the number of documents to read in one request, to the sizes of the documents so far."""

    def __init__(self) -> None:
        self.count = limits.FIRST_PAGE_ROWS

    def learn(self, found: Sequence[Stored]) -> None:
        """Set `count` so that documents like these fill READ_BYTES. It grows by at most a factor of two."""
        if found:
            average = sum(map(len, map(CONTENT_OF, found))) // len(found) + 1
            self.count = max(1, min(limits.READ_BYTES // average, 2 * self.count, limits.READ_ROWS - BUCKETS))
