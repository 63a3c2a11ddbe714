"""Adds the entries of the documents that a bucket already had when an index was created.

Each log entry requires the versions of its documents and of the index row, and stores how far the build has come. So
any number of clients can do this at once, and a client that was paused writes no outdated entry. While no document is
updated or deleted, one condition on the bucket's row of descriptions replaces the conditions on the documents.
"""

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final, cast

from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.catalogue.catalogue import check, incomplete, index_rows, name_rows
from zkv.documents.store.catalogue.leases import Lease
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.entries import entries_of, scalar_entry, sorted_entries
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.keys import BUILD, COUNT, DESCRIPTION, DOCUMENT, INDEX_NUMBER_BYTES, index_number_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection
from zkv.documents.store.sources.large_documents import complete_some, read_documents
from zkv.documents.store.sources.sources import BucketSource, KeyRange, read_stored
from zkv.documents.store.writing.unique_keys import duplicate, put_entry

_CHECK_BYTES: Final = 100  # of the condition on a document, beside its encoded `_id`

Entries = list[Put | PutIf]  # of one document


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

    def __init__(self, state: StoreState, collection: Collection, bucket: int, index: Index) -> None:
        self.collection = collection
        self._state = state
        self._bucket = bucket
        self._index = index
        self._is_renewal = any(other.is_ready and other.name == index.name for other in collection.indexes)
        self._key = progress_key(collection.prefixes[bucket], index.build)
        self._version = 0  # the version of the progress row
        self._after: bytes | None = b""  # the `_id` to continue at; None: the bucket is at a later index of the build
        self._rows = limits.BUILD_PAGE_ROWS
        self._marker: CheckVersion | None = None  # the row of descriptions before the last page

    def run(self, lease: Lease) -> Steps[None]:
        """Add the index entries of the bucket's documents, from the stored progress on, and keep `lease` renewed.

        Raises ChangedCollection if the collection must be read again, and CannotBuild if a document cannot be indexed.
        """
        yield from self._read_progress()
        if self._index.has_progress_rows and not self._version:  # the build has ended, or a restore has not
            yield from OpenCollection(self.collection).check([self._bucket])
            raise incomplete(self.collection.namespace)
        is_counted = yield from self._is_counted()
        end = yield from self._end()
        if end and not is_counted:
            # For a build of release 0.2.0: a restore writes the number of documents after them.
            raise ChangedCollection if (yield from self._is_counted()) else incomplete(self.collection.namespace)
        while self._after is not None and self._after < end:
            yield from lease.renew()
            marker = yield from self._quiet_marker()
            opened = OpenCollection(self.collection)
            source = BucketSource(opened, self._bucket, KeyRange(self._after, end), reverse=False)
            page: list[Stored] = []
            unread: Sequence[Stored] = ()
            while not page and (unread or not source.is_finished):
                found, unread = yield from complete_some(opened, unread or (yield from source.next_page(self._rows)))
                page = list(found)
            if not page:
                return
            was_single = self._rows == 1
            if (yield from self._add(page, marker)):
                continue
            version = self._version
            yield from self._read_progress()
            if was_single and version == self._version:
                yield from self._add_before_writers(page[0])

    def _read_progress(self) -> Steps[None]:
        row: Row | None = (yield requests.read_rows([self._key]))[self._key]
        self._version, value = row if row is not None else (0, b"")
        own, number = index_number_bytes(self._index.number), value[:INDEX_NUMBER_BYTES]
        self._after = value[INDEX_NUMBER_BYTES:] if number == own else b"" if number < own else None

    def _quiet_marker(self) -> Steps[CheckVersion | None]:
        """Return one condition that fails if any document of the bucket is updated or deleted from now on.

        Returns None for the first page, and if that has happened since the previous page. The condition would then
        probably fail.
        """
        key = self.collection.roots[self._bucket] + DESCRIPTION
        row = (yield requests.read_rows([key]))[key]
        before, self._marker = self._marker, CheckVersion(key, row.version if row is not None else 0)
        return self._marker if self._marker == before else None

    def _is_counted(self) -> Steps[bool]:
        key = self.collection.roots[self._bucket] + COUNT
        return self._state.is_in_transaction or (yield requests.read_rows([key]))[key] is not None

    def _end(self) -> Steps[bytes]:
        """Return the encoded `_id` just after the bucket's last document, or empty bytes if it has none.

        The backfill ends there, because later inserts get their entries from their writers.
        """
        start = self.collection.prefixes[self._bucket] + DOCUMENT
        page = yield from requests.first_page(start, after_prefix(start), limit=1, reverse=True)
        return page.rows[0][0].removeprefix(start) + b"\0" if page.rows else b""

    def _add_before_writers(self, stored: Stored) -> Steps[None]:
        """Add the entries of a document that changes too often for a normal attempt.

        A new version of the index row makes the document's writers read the collection again, which leaves time for the
        commit.
        """
        name = name_rows(self.collection)[self._bucket : self._bucket + 1]
        outcome = yield from requests.written([index_rows(self.collection)[self._bucket], *name])
        if outcome.failed is not None:
            raise ChangedCollection
        versions = list(self.collection.versions)
        versions[self._bucket] = cast(int, outcome.results[0])
        self.collection = self.collection._replace(versions=tuple(versions))
        page = yield from read_documents(self.collection, [(self._bucket, stored.encoded_id)])
        if page:
            yield from self._add(page, None)

    def _add(self, page: Sequence[Stored], marker: CheckVersion | None) -> Steps[bool]:
        """Commit the entries of as many documents of the page as fit into one log entry. Returns whether it did.

        The commit also stores the progress. It requires `marker`, or without one the version of each document. The
        outcome sets the size of the next page.
        """
        parts = yield from self._parts(page, checks_each=marker is None)
        if not parts:
            return False
        after = page[len(parts) - 1].encoded_id + b"\0"
        progress = PutIf(self._key, index_number_bytes(self._index.number) + after, self._version)
        batch = [check(self.collection, self._bucket), progress, *chain.from_iterable(parts)]
        batch += [marker] if marker is not None else []
        is_large = len(parts[0]) > limits.WRITE_OPERATIONS  # the progress is in the part that commits
        outcome: requests.Outcome = yield from requests.written(batch, in_parts=is_large)
        if outcome.failed is None:
            self._version, self._after = cast(int, outcome.results[1]), after
            if not self._version:  # a transaction over several shards returns none
                yield from self._read_progress()
            self._rows = min(2 * self._rows, limits.BUILD_PAGE_ROWS * (1 if marker is None else 2))
        elif (
            outcome.failed > 1 and batch[outcome.failed] is not marker
        ):  # the next page ends before the document that has changed
            self._rows = max(1, next(place for place, part in enumerate(parts) if batch[outcome.failed] in part))
        return outcome.failed is None

    def _parts(self, page: Sequence[Stored], *, checks_each: bool) -> Steps[Sequence[Sequence[AtomicOperation]]]:
        """Build the operations that index the page's first documents, as one list for each document.

        With `checks_each`, each list also requires its document's version. If the result is empty, the caller must read
        the page again. Raises CannotBuild if the first document is a duplicate in a unique index.
        """
        entries = yield from self._entries(page, checks=int(checks_each))
        if self._index.is_unique:
            entries = yield from self._without_taken(page, entries)
        if not checks_each:
            return entries
        return [
            [CheckVersion(document_key(self.collection, self._bucket, stored.encoded_id), stored.row.version), *some]
            for stored, some in zip(page, entries, strict=False)
        ]

    def _without_taken(self, page: Sequence[Stored], entries: Sequence[Entries]) -> Steps[list[Entries]]:
        """Leave out the entries of a unique index that are already stored.

        The result ends before a document whose value belongs to another document. If that is the first one, the build
        fails.
        """
        owners = yield from self._owners([entry.key for some in entries for entry in some])
        found: list[Entries] = []
        for stored, some in zip(page, entries, strict=False):
            taken = [entry.key for entry in some if owners.get(entry.key, stored.encoded_id) != stored.encoded_id]
            if taken:
                # An owner among the documents before counts only when its entry is stored.
                if not found:
                    yield from self._refuse(stored, duplicate(self.collection, taken[0], stored.document))
                break
            found.append([one for one in some if one.key not in owners])
            owners |= {entry.key: stored.encoded_id for entry in some}
        return found

    def _entries(self, page: Sequence[Stored], *, checks: int) -> Steps[list[Entries]]:
        """Compute the entries of the page's first documents: as many as fit into one log entry, but at least one.

        `checks` is the number of conditions for which each document needs room.
        """
        found: list[Entries] = []
        count = size = 0
        index = self._index
        prefix = self.collection.entry_prefix(self._bucket, index)
        for stored in each(page):
            encoded = stored.encoded_id
            document = stored.document
            stored.forget_document()
            if (scalar := scalar_entry(index, document)) is not None:
                some = [put_entry(prefix, index, scalar, encoded)]
            else:
                some = [put_entry(prefix, index, one, encoded) for one in (yield from self._values(document))]
            count += len(some) + checks
            size += sum(map(operation_bytes, some)) + len(encoded) + _CHECK_BYTES
            if found and (count > limits.WRITE_OPERATIONS or size > limits.WRITE_BYTES):
                break
            found.append(some)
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
        """Raise CannotBuild for a duplicate. If the document has changed since, only cut the next page to one row."""
        found = yield from read_stored(OpenCollection(self.collection), [(self._bucket, stored.encoded_id)])
        if found and found[0].row.version == stored.row.version:
            raise CannotBuild(error)
        self._rows = 1
