"""Adds the entries of the documents that a bucket already had when an index was created.

Each log entry requires the versions of its documents and of the index row, and stores how far the build has come. So
a client that was paused, or has lost its lease, writes no outdated entry. The first attempt checks all documents by one
condition on their range. If that fails, the same entries are sent with a condition for each document. Only a document
that has changed is read again.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate, takewhile
from typing import Final, cast

from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.catalogue import check, incomplete, index_rows, name_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.build_leases import BuildLease
from zkv.documents.store.indexes.entries import entries_of, scalar_entry, sorted_entries
from zkv.documents.store.indexes.unique_keys import duplicate, put_entry
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.keys import BUILD, COUNT, DOCUMENT, INDEX_NUMBER_BYTES, index_number_bytes
from zkv.documents.store.layout.page_decoding import decoded_page
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.piece_headers import has_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection
from zkv.documents.store.sources.large_documents import complete_some, read_documents
from zkv.documents.store.sources.sources import BucketSource, KeyRange, read_stored
from zkv.errors import Conflict

_CHECK_BYTES: Final = 100  # of the condition on a document, beside its encoded `_id`


@dataclass(slots=True)
class _Indexed:
    """A document as it was read, and the operations that store its entries."""

    stored: Stored
    entries: list[Put | PutIf]


class CannotBuild(Exception):
    """The build must fail, because a stored document cannot be put into the index. `error` says why."""

    def __init__(self, error: DocumentError) -> None:
        super().__init__(error.what)
        self.error = error


def progress_key(prefix: bytes, build: int) -> bytes:
    """The key of a build's progress row in a bucket.

    The row has the number of the index that is being filled, and the encoded `_id` at which to continue.
    """
    return prefix + BUILD + index_number_bytes(build)


class Backfill:
    """Fills one index in one bucket, page by page, from where the progress row says.

    Invariant: each document before `_after` has its entries, because the progress row changes in the same commit as
    they do. `collection` is updated if the backfill writes a new version of the index row.
    """

    def __init__(self, state: StoreState, collection: Collection, bucket: int, index: Index, lease: BuildLease) -> None:
        self.collection = collection
        self._lease = lease
        self._state = state
        self._bucket = bucket
        self._index = index
        self._is_renewal = any(other.is_ready and other.name == index.name for other in collection.indexes)
        self._key = progress_key(collection.prefixes[bucket], index.build)
        self._version = 0  # the version of the progress row
        self._after: bytes | None = b""  # the `_id` to continue at; None: the bucket is at a later index of the build
        self._rows = limits.BUILD_PAGE_ROWS

    def run(self) -> Steps[None]:
        """Add the index entries of the bucket's documents, from the stored progress on, while holding the lease.

        Raises ChangedCollection if the collection must be read again, CannotBuild if a document cannot be indexed, and
        OtherBuilder.
        """
        yield from self._read_progress()
        if self._index.has_progress_rows and not self._version:  # the build has ended, or a restore has not
            yield from OpenCollection(self.collection).check([self._bucket])
            raise incomplete(self.collection.namespace)
        is_counted = yield from self._is_counted()
        end = yield from self._end()
        if end and not is_counted:
            # A build without progress rows needs this check: a restore writes the count after the documents.
            raise ChangedCollection if (yield from self._is_counted()) else incomplete(self.collection.namespace)
        while self._after is not None and self._after < end:
            yield from self._lease.hold(self.collection)
            opened = self._opened()
            source = BucketSource(opened, self._bucket, KeyRange(self._after, end), reverse=False)
            page: list[Stored] = []
            scanned: Sequence[Stored] = ()
            unread: Sequence[Stored] = ()
            while not page and (unread or not source.is_finished):
                scanned = unread or (yield from source.next_page(self._rows))
                found, unread = yield from complete_some(opened, scanned)
                page = list(found)
            if not page:
                return
            # A large document can be read again after the scan. Its newer version would hide changes of the others.
            by_range = not (self._state.transaction is not None or has_header(as_page(scanned).contents))
            is_added = yield from self._add_page(page, by_range=by_range)
            self._rows = min(2 * self._rows, limits.BUILD_PAGE_ROWS) if is_added else max(1, len(page) // 4)

    def _opened(self) -> OpenCollection:
        """Open only this bucket. A document that moves to another one gets its entries from its writer."""
        return OpenCollection(self.collection, buckets=[self._bucket])

    def _read_progress(self) -> Steps[None]:
        row: Row | None = (yield requests.read_rows([self._key]))[self._key]
        self._version, value = row if row is not None else (0, b"")
        own, number = index_number_bytes(self._index.number), value[:INDEX_NUMBER_BYTES]
        self._after = value[INDEX_NUMBER_BYTES:] if number == own else b"" if number < own else None

    def _is_counted(self) -> Steps[bool]:
        key = self.collection.roots[self._bucket] + COUNT
        return self._state.transaction is not None or (yield requests.read_rows([key]))[key] is not None

    def _end(self) -> Steps[bytes]:
        """Return the encoded `_id` just after the bucket's last document, or empty bytes if it has none.

        The backfill ends there, because later inserts get their entries from their writers.
        """
        start = self.collection.prefixes[self._bucket] + DOCUMENT
        page = yield from requests.first_page(start, after_prefix(start), limit=1, reverse=True)
        return page.rows[0][0].removeprefix(start) + b"\0" if page.rows else b""

    def _add_page(self, page: Sequence[Stored], *, by_range: bool) -> Steps[bool]:
        """Commit the entries of a page. Returns False if it gives up the rest, because too many documents change."""
        while page:
            yield from self._lease.hold(self.collection)
            part = yield from self._entries(page)
            page = page[len(part) :]
            if by_range and len(part) > 1:
                yield from self._commit_by_range(part)
            if not (yield from self._add_by_versions(part)):
                return False
        return True

    def _add_by_versions(self, part: list[_Indexed]) -> Steps[bool]:
        """Commit the entries that are still missing, in order. Each changed document gets a commit of its own."""
        changed: list[Stored] = []
        while part := [one for one in part if self._after is not None and one.stored.encoded_id >= self._after]:
            if len(changed) > limits.BUILD_CONFLICTS:
                return False
            unchanged = list(takewhile(lambda one: one.stored not in changed, part))
            if not unchanged:
                yield from self._add_changed(part.pop(0).stored.encoded_id)
            elif (failed := (yield from self._commit_by_versions(unchanged))) is not None:
                changed.append(failed)
        return True

    def _add_changed(self, encoded_id: bytes) -> Steps[None]:
        """Read a document again and commit its entries, unless it was deleted."""
        while page := (yield from read_documents(self._opened(), [encoded_id])):
            if (yield from self._commit_by_versions((yield from self._entries(page)))) is None:
                return
            yield from self._lease.hold(self.collection)
            yield from self._delay_writers()

    def _delay_writers(self) -> Steps[None]:
        """Leave time for the commit of a document that changes too often for a normal attempt.

        A new version of the index row makes the document's writers read the collection again.
        """
        name = name_rows(self.collection)[self._bucket : self._bucket + 1]
        outcome = yield from requests.written([index_rows(self.collection)[self._bucket], *name])
        if outcome.failed is not None:
            raise ChangedCollection
        versions = list(self.collection.versions)
        versions[self._bucket] = cast(int, outcome.results[0])
        self.collection = self.collection._replace(versions=tuple(versions))

    def _commit_by_range(self, part: Sequence[_Indexed]) -> Steps[None]:
        """Try to commit the entries of consecutive documents of one scan, if no row in their range has changed."""
        part = yield from self._without_taken(part)
        if part:
            start, last = self._key_of(part[0].stored), self._key_of(part[-1].stored)
            newest = max([one.stored.row.version for one in part])
            batch = self._batch(part, [CheckRange(start, last + b"\0", len(part), newest)])
            with suppress(Conflict):  # the range was cut after the scan
                yield from self._advance(part, (yield requests.commit(batch, sum(map(operation_bytes, batch)))))

    def _commit_by_versions(self, part: Sequence[_Indexed]) -> Steps[Stored | None]:
        """Try to commit the entries of the first documents. After a failure, return the document to read again."""
        first = part[0].stored
        counts = list(accumulate(len(one.entries) + 1 for one in part))
        part = yield from self._without_taken(part[: max(1, bisect_right(counts, limits.WRITE_OPERATIONS))])
        if not part:
            return first
        checks = [CheckVersion(self._key_of(one.stored), one.stored.row.version) for one in part]
        batch = self._batch(part, checks)
        is_large = counts[0] > limits.WRITE_OPERATIONS  # the progress is in the part that commits
        outcome = yield from requests.written(batch, in_parts=is_large)
        yield from self._advance(part, outcome)
        if outcome.failed is None:
            return None
        if outcome.failed == requests.LOCKED:  # the row is unknown, so the next commit has half of the documents
            return part[len(part) // 2].stored
        failed = batch[outcome.failed]
        return next(one.stored for one, own in zip(part, checks, strict=True) if failed in (own, *one.entries))

    def _batch(self, part: Sequence[_Indexed], checks: Sequence[AtomicOperation]) -> list[AtomicOperation]:
        """Build the operations of a commit. The entries come last, so that a failed check costs the node little."""
        value = index_number_bytes(self._index.number) + part[-1].stored.encoded_id + b"\0"
        entries = [entry for one in part for entry in one.entries]
        return [check(self.collection, self._bucket), PutIf(self._key, value, self._version), *checks, *entries]

    def _advance(self, part: Sequence[_Indexed], outcome: requests.Outcome) -> Steps[None]:
        """Note the progress of a `_batch`. Raises ChangedCollection if the index row or the progress row differed."""
        if outcome.failed in (0, 1):
            raise ChangedCollection
        if outcome.failed is None:
            self._lease.done += len(part)
            self._version, self._after = cast(int, outcome.results[1]), part[-1].stored.encoded_id + b"\0"
            if not self._version:  # a transaction over several shards returns none
                yield from self._read_progress()

    def _key_of(self, stored: Stored) -> bytes:
        return document_key(self.collection, self._bucket, stored.encoded_id)

    def _without_taken(self, part: Sequence[_Indexed]) -> Steps[Sequence[_Indexed]]:
        """Leave out the entries of a unique index that are already stored.

        The result ends before a document whose value belongs to another document. If that is the first one, and it has
        not changed, the build fails.
        """
        if not self._index.is_unique:
            return part
        owners = yield from self._owners([entry.key for one in part for entry in one.entries])
        found: list[_Indexed] = []
        for indexed in part:
            stored, some = indexed.stored, indexed.entries
            taken = [entry.key for entry in some if owners.get(entry.key, stored.encoded_id) != stored.encoded_id]
            if taken:
                # An owner among the documents before counts only when its entry is stored.
                if not found:
                    yield from self._refuse(stored, duplicate(self.collection, taken[0], stored.document))
                break
            found.append(_Indexed(stored, [one for one in some if one.key not in owners]))
            owners |= {entry.key: stored.encoded_id for entry in some}
        return found

    def _entries(self, page: Sequence[Stored]) -> Steps[list[_Indexed]]:
        """Compute the entries of the page's first documents: as many as fit into one log entry, but at least one."""
        found: list[_Indexed] = []
        count = size = 0
        index = self._index
        prefix = self.collection.entry_prefix(self._bucket, index)
        for stored, document in zip(page, decoded_page(page, None), strict=True):
            encoded = stored.encoded_id
            if (scalar := scalar_entry(index, document)) is not None:
                some = [put_entry(prefix, index, scalar, encoded)]
            else:
                some = [put_entry(prefix, index, one, encoded) for one in (yield from self._values(document))]
            count += len(some)
            size += sum(map(operation_bytes, some)) + len(encoded) + _CHECK_BYTES
            if found and (count > limits.WRITE_OPERATIONS or size > limits.WRITE_BYTES):
                break
            found.append(_Indexed(stored, some))
        return found

    def _values(self, document: Document) -> Steps[Iterable[bytes]]:
        """Compute the sorted values of a document's entries.

        If the index must first be marked as multikey, this does so and raises ChangedCollection.
        """
        index = self._index
        try:
            entries = on_indexed_texts(entries_of, index, document) if self._is_renewal else entries_of(index, document)
        except DocumentError as error:
            raise CannotBuild(error) from error
        if (needed := entries.needed_index(index)) is not None:
            yield from self._mark_multikey(needed)
        return sorted_entries(entries.values)

    def _mark_multikey(self, marked: Index) -> Steps[None]:
        indexes = [marked if index.number == marked.number else index for index in self.collection.indexes]
        yield from self._state.catalogue.change_indexes(self.collection, indexes)
        raise ChangedCollection

    def _owners(self, keys: Sequence[bytes]) -> Steps[dict[bytes, bytes]]:
        """Read these entries of a unique index, and return the encoded `_id` in each one that exists."""
        rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
        return {key: row.value for key, row in rows.items() if row is not None}

    def _refuse(self, stored: Stored, error: DocumentError) -> Steps[None]:
        """Raise CannotBuild for a duplicate, unless the document has changed since it was read."""
        found = yield from read_stored(OpenCollection(self.collection), [(self._bucket, stored.encoded_id)])
        if found and found[0].row.version == stored.row.version:
            raise CannotBuild(error)
