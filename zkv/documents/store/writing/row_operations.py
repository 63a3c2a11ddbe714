"""Turns changes of documents into conditional operations on rows: documents, index entries and counts.

A new document is put on condition that its key is absent, and a changed one on condition that it has the version that
was read. `indexes.unique_keys` builds the operations that keep a unique index free of duplicates.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.callers import for_this_caller
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.catalogue.index_library_versions import OtherLibrary
from zkv.documents.store.catalogue.validators import WriteCheck, keeps_before, require_valid
from zkv.documents.store.changes.descriptions import DELETE, INSERT, describe, with_key
from zkv.documents.store.changes.former_kinds import recorded_tag, with_former_kind
from zkv.documents.store.changes.journal import Journal
from zkv.documents.store.changes.pre_images import with_image
from zkv.documents.store.indexes.entries import NO_ENTRIES, entries_of, has_same_entries, ignores, sorted_entries
from zkv.documents.store.indexes.unique_keys import entry_key, put_entry, require_exact_rule
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.keys import COUNT, DESCRIPTION, UNIQUE_ENTRY, index_number_of, is_locator, kind_of
from zkv.documents.store.layout.large_values import piece_keys
from zkv.documents.store.layout.placement import (
    bucket_of_document,
    has_other_key,
    key_values,
    locator_key,
    put_locator,
    require_valid_key,
)
from zkv.documents.store.layout.stored_documents import NewDocument, Stored, document_key
from zkv.documents.store.writing.update_and_upsert_effects import Effect
from zkv.limits import VALUE_BYTES_MAX

EntryOperation = Put | PutIf | Delete


class NewMultikey(Exception):
    """Raised for a document that needs a multikey mark which an index lacks. `index` is the index with that mark.

    The document has several entries, a value that is too long to keep its order, or an array in a further field. The
    index must be marked before the document is stored, because queries plan by that mark.
    """

    def __init__(self, index: Index) -> None:
        super().__init__(index.name)
        self.index = index


class Change(NamedTuple):
    """The change of one document, with the changes of its index entries.

    `before` is None for an insert, and `after` is None for a delete. `description` tells change streams what was done,
    and can be empty for an insert. `entries` has the operations on the locator and the index entries.

    An update that moves its document to another bucket is an insert there, whose `departure` is the deletion from the
    old bucket. It shares its commit with no other change.
    """

    bucket: int
    encoded_id: bytes
    key: bytes
    before: Stored | None
    after: NewDocument | None
    description: bytes
    entries: Sequence[EntryOperation]
    departure: "Change | None" = None
    searches: Sequence[TextSearch] = ()  # those of a WriteCheck

    @property
    def new_keys(self) -> list[bytes]:
        """The keys that must not exist yet: new entries of unique indexes, and for an insert the document's own key."""
        keys = [entry.key for entry in self.entries if isinstance(entry, PutIf)]
        return [self.key, *keys] if self.before is None else keys


def change_of(collection: Collection, effect: Effect, *, validates: bool | WriteCheck) -> Change | None:
    """Validate the new document and compute its index entries. Returns None if the effect changes nothing.

    Raises NewMultikey, or DocumentError if the collection refuses the document.
    """
    old, new, is_changed, _, _ = effect
    document = old or new
    if not is_changed or document is None:
        return None
    if validates and collection.validation and new is not None:
        require_valid(collection.validation, old.document if old is not None else None, new.document)
    searches = None
    if callable(validates):
        before, after = old.document if old is not None else None, new.document if new is not None else None
        searches = validates(collection, before, after)
    encoded = document.encoded_id
    if collection.placement:
        change = _placed_change(collection, effect, encoded)
    else:
        change = _change_in(collection, collection.bucket(encoded), encoded, effect, [])
    if not searches:
        return change
    # They ask the caller's model during the commit, which another caller can run.
    return change._replace(searches=[one._replace(accepts=for_this_caller(one.accepts)) for one in searches])


def _placed_change(collection: Collection, effect: Effect, encoded: bytes) -> Change:
    """Build the change of a document that its shard key places. The document's version also guards its locator."""
    old, new = effect.before, effect.after
    if new is None:
        assert old is not None
        return _change_in(collection, old.bucket, encoded, effect, [Delete(locator_key(collection, encoded))])
    if old is not None and not has_other_key(collection, old.document, new.document):
        return _change_in(collection, old.bucket, encoded, effect, [])
    require_valid_key(collection, new.document, is_update=old is not None)
    bucket = bucket_of_document(collection, new.document, encoded)
    locator = put_locator(collection, bucket, encoded)
    if old is None:
        return _change_in(collection, bucket, encoded, effect, [locator])
    if bucket == old.bucket:
        return _change_in(collection, bucket, encoded, effect, [])
    arrival = _change_in(collection, bucket, encoded, Effect(None, new, True), [Put(locator.key, locator.value)])
    return arrival._replace(departure=_change_in(collection, old.bucket, encoded, Effect(old, None, True), []))


def _change_in(
    collection: Collection, bucket: int, encoded: bytes, effect: Effect, entries: list[EntryOperation]
) -> Change:
    """Build a change within one bucket. The operations on its index entries are added to `entries`."""
    old, new, _, description, touched = effect
    for index in collection.indexes:
        if touched is not None and ignores(index, touched):
            continue
        if old is not None and new is not None and has_same_entries(index, old.document, new.document):
            continue
        if "collation" in index.options and new is not None:
            require_exact_rule(index, old.document if old is not None else {}, new.document)
        before = stored_entries(index, old.document) if old is not None else frozenset()
        after = (
            entries_of(index, new.document, old.document if old is not None else {}) if new is not None else NO_ENTRIES
        )
        if after.is_multikey and (needed := after.needed_index(index)) is not None:
            raise NewMultikey(needed)
        removed, added = sorted_entries(before - after.values), sorted_entries(after.values - before)
        entries += [Delete(entry_key(collection, bucket, index, values, encoded)) for values in removed]
        prefix = collection.entry_prefix(bucket, index)
        entries += [put_entry(prefix, index, values, encoded) for values in added]
    if len(entries) > limits.CHANGED_ENTRIES_MAX:
        what = f"the write changes {len(entries)} index entries; the maximum is {limits.CHANGED_ENTRIES_MAX}"
        raise DocumentError(what, Code.CannotCreateIndex)
    if old is not None:
        description = description or describe(DELETE, old.exact["_id"])
        if collection.records and (tag := recorded_tag(collection.records)) is not None:
            description = with_former_kind(description, tag, old.document, None if new is None else new.document)
        if collection.validation and keeps_before(collection.validation):
            description = with_image(description, old.row.value)
    if collection.declared_key and list(collection.declared_key) != ["_id"]:
        keyed = old or new
        assert keyed is not None
        exact = keyed.exact
        description = with_key(description or describe(INSERT, exact["_id"]), key_values(collection, exact))
    return Change(bucket, encoded, document_key(collection, bucket, encoded), old, new, description, entries)


def homes_of(collection: Collection, changes: Sequence[Change]) -> list[int]:
    """The buckets in which these changes write the locator of a document that lies in another bucket."""
    if not collection.placement:
        return []
    pairs = [
        (collection.bucket(one.encoded_id), one.bucket) for one in changes if one.before is None or one.after is None
    ]
    return sorted({home for home, bucket in pairs if home != bucket})


def added_entries(changes: Sequence[Change]) -> Iterator[tuple[int, bytes]]:
    """The keys of the entries that these changes store, each with the bucket of its document."""
    return ((one.bucket, entry.key) for one in changes for entry in one.entries if not isinstance(entry, Delete))


def shared_entries(collection: Collection, changes: Sequence[Change]) -> list[bytes]:
    """The keys of the entries that these changes delete from unique indexes that are still being built.

    Until the build ends, two documents can have the same value. So such an entry may belong to the other document, and
    the caller must read it before it deletes it.
    """
    numbers = [index.number for index in collection.indexes if index.is_unique and not index.is_ready]
    if not numbers:
        return []
    deleted = [entry.key for change in changes for entry in change.entries if isinstance(entry, Delete)]
    return [key for key in deleted if index_number_of(key) in numbers]


def operations_of(
    collection: Collection,
    changes: Sequence[Change],
    owners: Mapping[bytes, Row | None],
    commit: int,
    *,
    describes: bool,
) -> list[AtomicOperation]:
    """Build the row operations for these changes, in their order. One document can have several changes.

    `owners` has the rows under the keys of `shared_entries`. `describes` is False in a
    transaction, which describes its changes in its own journal. A `commit` other than 0 is that of a `Journal`.

    The documents come before the entries. So a duplicate entry is reported only if the documents were current.
    """
    first: dict[bytes, Stored | None] = {}
    last: dict[bytes, Change] = {}
    for change in changes:
        first.setdefault(change.key, change.before)
        last[change.key] = change
    writes: dict[bytes, AtomicOperation] = {}
    pieces: list[AtomicOperation] = []
    counts: dict[int, int] = {}
    has_repetitions = len(first) < len(changes)
    needs_journal, is_described = has_repetitions or bool(commit), False
    for key, before in first.items():
        bucket, _, _, _, after, description, _, _, _ = last[key]
        version = before.row.version if before is not None else 0
        writes[key] = PutIf(key, after.content, version) if after is not None else Delete(key, version)
        if description:
            is_described = True
        if before is not None:
            if before.header:
                pieces += [Delete(piece) for piece in piece_keys(key, before.header)]
        elif after is not None and len(after.content) > limits.ROW_BYTES:
            needs_journal = True
        if before is None or after is None:
            counts[bucket] = counts.get(bucket, 0) + (after is not None) - (before is not None)
    if describes and (needs_journal or is_described):
        operations = _with_descriptions(collection, changes, writes, commit, needs_journal=needs_journal) + pieces
    else:
        operations = [*writes.values(), *pieces]
    if owners or has_repetitions:
        operations += _merged_entries(changes, owners)
    else:
        operations += [entry for change in changes for entry in change.entries]
    return operations + [Increment(collection.roots[bucket] + COUNT, by) for bucket, by in counts.items()]


def record(journal: Journal, collection: Collection, changes: Sequence[Change]) -> None:
    """Add each change's description and new document to the journal, from which change streams get their rows."""
    roots = collection.roots
    for home in homes_of(collection, changes):
        journal.pass_home(roots[home])
    for bucket, _, key, _, after, description, _, _, _ in changes:
        journal.add(roots[bucket], key, description, after.content if after is not None else None)


def stored_entries(index: Index, document: Document) -> frozenset[bytes]:
    """The entries that a stored document has, or will get from the build of this index.

    If an unready index cannot hold the document at all, there are none, so the document can still be corrected or
    deleted.
    """
    try:
        return entries_of(index, document).values
    except DocumentError as error:
        if index.is_ready or error.code == Code.ExceededMemoryLimit or isinstance(error, OtherLibrary):
            raise  # the build may have had enough memory, or the library
        return frozenset()


def _with_descriptions(
    collection: Collection,
    changes: Sequence[Change],
    writes: Mapping[bytes, AtomicOperation],
    commit: int,
    *,
    needs_journal: bool,
) -> list[AtomicOperation]:
    """Return the writes of the documents together with the rows that describe them for change streams.

    Usually one row of descriptions precedes the documents. A `Journal` handles the other cases.
    """
    if not needs_journal and len({change.bucket for change in changes}) == 1:
        value = b"".join([change.description for change in changes])
        if len(value) <= VALUE_BYTES_MAX:
            return [Put(collection.roots[changes[0].bucket] + DESCRIPTION, value), *writes.values()]
    if commit and len({change.encoded_id for change in changes}) == len(changes):
        changes = sorted(changes, key=lambda change: change.bucket)  # so each bucket needs one step
    journal = Journal(commit)
    record(journal, collection, changes)
    return journal.rows(writes, b"")


def _merged_entries(changes: Sequence[Change], owners: Mapping[bytes, Row | None]) -> list[AtomicOperation]:
    """Combine the operations on index entries of several changes.

    In an ordinary index, a put and a delete of the same entry cancel each other. In a unique index and for locators,
    all operations stay in their order, because each intermediate state must be free of duplicates. There, only the
    deletion of an entry that belongs to another document is left out.
    """
    unique: list[AtomicOperation] = []
    others: dict[bytes, EntryOperation] = {}
    written: dict[bytes, bytes | None] = {}  # the owners after the operations so far
    for encoded, entry in [(change.encoded_id, entry) for change in changes for entry in change.entries]:
        key = entry.key
        if kind_of(key) != UNIQUE_ENTRY and not is_locator(key):
            if others.pop(key, None) is None:
                others[key] = entry
        elif not isinstance(entry, Delete):
            unique.append(entry)
            written[key] = encoded
        elif key in owners and key not in written:
            version, owner = owners[key] or (0, None)
            unique.append(Delete(key, version) if owner == encoded else CheckVersion(key, version))
            written[key] = None if owner == encoded else owner
        elif written.get(key, encoded) == encoded:
            unique.append(entry)
            written[key] = None
    return [*unique, *others.values()]
