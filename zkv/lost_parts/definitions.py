"""Gives each collection that has rows a name in the catalogue, and equal index rows in all its buckets.

Only a drop makes rows garbage, so the documents of a collection without a name stay. The collection gets its id as its
name, in the database LOST_AND_FOUND. No other row proves its database, and a guess could show it to the wrong users.
The id of a tenant's collection does prove its tenant. It is named LOST_AND_FOUND.DIGITS there, if the tenant exists.
"""

from collections.abc import Sequence
from typing import Any, Final

from zkv.core.client.read_views.ranges import Snapshot, first_bytes, take_snapshot
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import RESTORE_MARK, is_of_collection
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.catalogue import index_rows, name_in, name_rows
from zkv.documents.store.catalogue.index_library_versions import id_index
from zkv.documents.store.catalogue.validators import IMAGES, validation_of
from zkv.documents.store.catalogue.view import VIEW_ON
from zkv.documents.store.index_builds.backfill import progress_key
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.collection import (
    ID_INDEX,
    Collection,
    Namespace,
    decode_name_row,
    encode_name_row,
    index_row_keys,
    with_indexes,
)
from zkv.documents.store.layout.placement import LOST_KEY
from zkv.lost_parts.losses import Loss, Report, attempts, can_break
from zkv.lost_parts.tenants import Owner, catalogue_span, contents_of

LOST_AND_FOUND: Final = "lost+found"
_LISTINGS: Final = (k.CATALOGUE_DROPPED, after_prefix(k.CATALOGUE_NAMES))
_ALL_IDS: Final = (b"0", b"g")


def span_of(collection_id: bytes) -> tuple[bytes, bytes]:
    """[start, end) of all keys of a collection."""
    return collection_id, after_prefix(collection_id)


def lost_name(collection_id: bytes, tenant_database: str | None) -> Namespace:
    """The name for what is found of a collection. In its tenant's database, it ends with the tenant's drop."""
    if tenant_database is None:
        return Namespace(LOST_AND_FOUND, collection_id.decode())
    return Namespace(tenant_database, f"{LOST_AND_FOUND}.{collection_id.decode().rpartition('.')[2]}")


def repair_definitions(losses: Sequence[Loss], partitions: Sequence[str], report: Report) -> Steps[list[Collection]]:
    """Repair names and index rows, and return the collections whose other rows may not fit each other.

    Of tenants, it covers those in the `partitions`.
    """
    broken: list[Collection] = []
    done: set[bytes] = set()
    for _ in attempts("the catalogue"):
        snapshot = yield from take_snapshot(k.TABLE)
        named = yield from _named(snapshot)
        is_restoring = bool((yield from snapshot.read([RESTORE_MARK])))  # its collections have no names yet
        unnamed: dict[bytes, Owner | None] = {}
        if not is_restoring and _may_lack_names(losses, _LISTINGS):
            unnamed |= dict.fromkeys((yield from snapshot.between(*_ALL_IDS).prefixes(_id_in)))
        for partition in partitions:
            may_lack_names = not is_restoring and _may_lack_names(losses, _LISTINGS, catalogue_span(partition))
            found = yield from contents_of(snapshot, partition, may_lack_names=may_lack_names)
            named |= found.named
            unnamed |= found.unnamed
        ids = {one for one in (*named, *unnamed) if can_break(losses, *_listings_of(one), span_of(one))}
        for collection_id in sorted(ids - done):
            definition = _Definition(snapshot, collection_id, is_broken=can_break(losses, span_of(collection_id)))
            operations = yield from definition.plan(named.get(collection_id), unnamed.get(collection_id))
            if operations and (yield from requests.written(operations)).failed is not None:
                continue
            done.add(collection_id)
            broken += [definition.collection] if definition.collection and definition.is_broken else []
            for sentence in definition.sentences:
                report(sentence)
        yield from snapshot.close()
        if ids <= done:
            break
    return broken


def _named(snapshot: Snapshot) -> Steps[dict[bytes, Collection]]:
    found = {}
    for key, version, value in (yield from snapshot.pages(k.CATALOGUE_NAMES).all()):
        collection = decode_name_row(name_in(key.removeprefix(k.CATALOGUE_NAMES)), value, version)
        if VIEW_ON not in collection.options:
            found[collection.id] = collection
    return found


def _may_lack_names(losses: Sequence[Loss], *listings: tuple[bytes, bytes]) -> bool:
    return any(loss.is_outdated or loss.overlaps(*span) for loss in losses for span in listings)


def _listings_of(collection_id: bytes) -> list[tuple[bytes, bytes]]:
    """The spans of the rows that name a collection, or mark it as dropped."""
    partition = apps.partition_of(collection_id)
    return [_LISTINGS, catalogue_span(partition)] if partition else [_LISTINGS]


def _id_in(key: bytes, value: bytes) -> bytes:
    is_shared = is_of_collection(key) and k.is_in_bucket(key) and not tenants.data_prefix_of(key)
    return k.collection_id_of(key) if is_shared else b""


class _Definition:
    """Plans the repair for one id. Afterwards, `collection` is the repaired one, or None if it was dropped."""

    def __init__(self, snapshot: Snapshot, collection_id: bytes, *, is_broken: bool) -> None:
        self.collection: Collection | None = None
        self.is_broken = is_broken
        self.sentences: list[str] = []
        self._snapshot = snapshot
        self._id = collection_id

    def plan(self, named: Collection | None, owner: Owner | None) -> Steps[list[AtomicOperation]]:
        """Return the operations. They write all index rows, so clients forget what they have cached."""
        first_key = b"".join([row[0] for row in (yield from self._snapshot.pages(self._id).next())[:1]])
        found = named or self._unnamed(first_key, owner)
        marks = found.root_marks
        places = index_row_keys([*found.with_roots().roots, *found.prefixes])
        garbage, dropped = k.CATALOGUE_GARBAGE + self._id, k.CATALOGUE_DROPPED + self._id
        rows = yield from self._snapshot.read([*places, *marks, garbage, dropped])
        copies = [with_indexes(found, first_bytes(rows[key][1]), ()) for key in places if key in rows]
        if named is None and (garbage in rows or dropped in rows):
            return [] if garbage in rows else [CheckVersion(dropped, rows[dropped][0]), Put(garbage, b"")]
        if named is None and not copies and not (yield from self._has_rows(found, k.DOCUMENT)):
            return []
        if named is None and not copies and (yield from self._has_rows(found, k.LOCATOR)):
            found = found._replace(declared_key={LOST_KEY: 1}, placement=(LOST_KEY,))
            self.sentences.append(f"{found.namespace} has lost its shard key; copy it into a new collection.")
        found = yield from self._with_indexes(found, copies)
        if k.is_in_root(first_key) or any(mark in rows for mark in marks):
            found = found.with_roots()
        if named is None:
            found = found._replace(options=_options_in(found))
            self.sentences.append(f"A collection has lost its name. It is now {found.namespace}; rename it.")
        keys = index_row_keys(found.roots)
        versions = tuple([rows[key][0] if key in rows else 0 for key in keys])
        self.collection = found = found._replace(versions=versions, validation=validation_of(found.options))
        operations = [_name_row(named, found), *index_rows(found), *name_rows(found), *due_records.of_restored(found)]
        operations += [owner.check] if owner is not None else []
        operations += [Delete(key, rows[key][0]) for key in places if key in rows and key not in keys]
        operations += [Put(mark, b"") for mark in marks if found.has_roots and mark not in rows]
        for build in sorted({index.build for index in found.indexes if self.is_broken and not index.is_ready}):
            operations += [Put(progress_key(prefix, build), b"") for prefix in found.prefixes]  # it begins again
        return operations

    def _unnamed(self, key: bytes, owner: Owner | None) -> Collection:
        name = lost_name(self._id, None if owner is None else owner.database)
        prefixes = bucket_prefixes(self._id, is_sharded=k.bucket_prefix_of(key) != self._id + k.SLASH)
        return Collection(name, self._id, self._id[-k.COLLECTION_ID_BYTES :], {}, prefixes)

    def _has_rows(self, collection: Collection, kind: bytes) -> Steps[bool]:
        for prefix in collection.prefixes:
            if (yield from self._snapshot.pages(prefix + kind).next()):
                return True
        return False

    def _with_indexes(self, collection: Collection, copies: Sequence[Collection]) -> Steps[Collection]:
        """Take the indexes of the newest copy, without dropped ones. No later index gets a number that was in use."""
        marks = yield from self._snapshot.pages(k.CATALOGUE_GARBAGE + self._id).all()
        prefixes = [key.removeprefix(k.CATALOGUE_GARBAGE) for key, _, _ in marks]
        dropped = {k.index_number_of(prefix) for prefix in prefixes if k.SLASH in prefix and _is_entry(prefix)}
        self.is_broken |= not copies
        stored = (yield from _highest_number(collection)) if self.is_broken else 0
        unused = max([stored, *dropped]) + 1
        if not copies:
            self.sentences.append(f"{collection.namespace} has lost the definitions of its indexes; create them again.")
            indexes = id_index(collection.options, unused)
            return collection._replace(indexes=tuple(indexes), next_index=unused + 1)
        newest = max(copies, key=lambda copy: copy.next_index)
        indexes = [index for index in newest.indexes if index.number not in dropped]
        return newest._replace(indexes=tuple(indexes), next_index=max(newest.next_index, unused))


def _name_row(named: Collection | None, repaired: Collection) -> AtomicOperation:
    key, version = k.name_key(*repaired.namespace), 0 if named is None else named.name_versions[-1]
    if named is not None and named.has_roots == repaired.has_roots:
        return CheckVersion(key, version)
    return PutIf(key, encode_name_row(repaired), version)


def _is_entry(key: bytes) -> bool:
    return k.kind_of(key) in (k.ENTRY, k.UNIQUE_ENTRY)


def _highest_number(collection: Collection) -> Steps[int]:
    """The highest number of an index that has entries, or 0."""
    numbers = [0]
    for start in [prefix + kind for prefix in collection.prefixes for kind in (k.ENTRY, k.UNIQUE_ENTRY)]:
        page = yield from requests.first_page(start, after_prefix(start), limit=1, reverse=True)
        numbers += [k.index_number_of(key) for key, _, _ in page.rows]
    return max(numbers)


def _options_in(collection: Collection) -> dict[str, Any]:
    """The options that an index row repeats: the default collation, the validator, and whether to keep pre-images."""
    collations = [index.options["collation"] for index in collection.indexes if index.name == ID_INDEX]
    options = {"collation": collations[0]} if collations else {}
    validation = decode(collection.validation) if collection.validation else {}
    if validation.get("validator"):
        level = "moderate" if validation.get("moderate") else "strict"
        options |= {"validator": validation["validator"], "validationLevel": level}
    if validation.get("before"):
        options[IMAGES] = {"enabled": True}
    return options
