"""Builds the rows by which a commit in a tenant's collection announces background work (rule 106).

They need no read. `operations.tenant_upkeep` finds them, and `zkv.core.formats.upkeep` has their keys. Other
collections get none, and are checked in turn.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final

from bson.datetime_ms import DatetimeMS

from zkv.core.formats import upkeep
from zkv.core.shard.commands import Put
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.keys import COLLECTION_ID_BYTES
from zkv.documents.values import encode_key

_EARLIEST_MS: Final = -(2**63)
_EARLIEST: Final = {falls: encode_key(DatetimeMS(_EARLIEST_MS), descending=falls) for falls in (False, True)}
_SLOT_MS_MIN: Final = 8_192


def is_ttl(index: Index) -> bool:
    """Whether this is an ordinary index with `expireAfterSeconds`."""
    return index.options.get("expireAfterSeconds") is not None and not index.kind  # a location is no date


def has_ttl(collection: Collection) -> bool:
    """Whether the collection has a ready ordinary index with `expireAfterSeconds`, so that documents can expire."""
    return any(map(is_ttl, collection.ready_indexes))


def ttl_ms(index: Index) -> int:
    """How long after its date in this TTL index a document expires."""
    return round(float(index.options["expireAfterSeconds"]) * 1_000)


def dates_prefix(prefix: bytes, index: Index) -> bytes:
    """The prefix of the entries with a date, among those of a TTL index with this `prefix`."""
    return prefix + _EARLIEST[index.fields[0][1]][:1]


def expiry_ms(prefix: bytes, index: Index, key: bytes) -> int:
    """When the document with this entry below `dates_prefix` expires.

    An encoded date is the byte of its type and an integer. So two of them differ by their milliseconds.
    """
    earliest = _EARLIEST[index.fields[0][1]]
    found = key[len(prefix) : len(prefix) + len(earliest)]
    return _EARLIEST_MS + abs(int.from_bytes(found, "big") - int.from_bytes(earliest, "big")) + ttl_ms(index)


def of_entries(collection: Collection, added: Iterable[tuple[int, bytes]], now_ms: int) -> list[Put]:
    """Build the expiry record for the first of these new entries, each with its bucket, that is in a TTL index.

    The time is rounded down by at most its distance from now. So a collection has few records, however it is written.
    """
    indexes = [index for index in collection.indexes if index.is_ready and is_ttl(index)]
    first = inf
    for bucket, key in added if indexes else ():
        for index in indexes:
            prefix = collection.entry_prefix(bucket, index)
            if key.startswith(dates_prefix(prefix, index)):
                first = min(first, expiry_ms(prefix, index, key))
    if first == inf:
        return []
    due_ms = int(first) if first > now_ms else 0
    slot_ms = max(_SLOT_MS_MIN, 1 << max(0, due_ms - now_ms).bit_length() >> 1)
    return [expiry_record(collection, due_ms - due_ms % slot_ms)]


def of_indexes(collection: Collection, indexes: Sequence[Index]) -> list[Put]:
    """Build the records for a commit that gives the collection these indexes."""
    if not is_of_tenant(collection):
        return []
    records = [expiry_record(collection, 0)] if _ttls(indexes) - _ttls(collection.indexes) else []
    before, after = [{(one.number, one.failed_renewal) for one in some} for some in (collection.indexes, indexes)]
    begins_build = any(not one.is_ready and one.number >= collection.next_index for one in indexes)
    records += _of_libraries(collection, [one for one in indexes if one.number >= collection.next_index])
    return records + (of_work(collection) if begins_build or before - after else [])


def of_work(collection: Collection) -> list[Put]:
    """Build the record for a commit that leaves garbage, an unfinished build or a temporary collection."""
    return [Put(upkeep.work_key(collection.id), _name(collection))] if is_of_tenant(collection) else []


def of_restored(collection: Collection) -> list[Put]:
    """Build the records for the commit that gives a name to rows which were written without any records."""
    if not is_of_tenant(collection):
        return []
    records = [expiry_record(collection, 0)] if _ttls(collection.indexes) else []
    records += _of_libraries(collection, collection.indexes)
    return records + ([] if all(index.is_ready for index in collection.indexes) else of_work(collection))


def expiry_record(collection: Collection, due_ms: int) -> Put:
    """Build the record which says that a document of a tenant's collection may expire from this time on."""
    return Put(upkeep.expiry_key(collection.id, due_ms), _name(collection))


def is_of_tenant(collection: Collection) -> bool:
    """Whether the collection gets records."""
    return len(collection.id) > COLLECTION_ID_BYTES


def _of_libraries(collection: Collection, added: Sequence[Index]) -> list[Put]:
    """A gateway can have a newer Snowball or ICU than the one that has built these indexes."""
    return [Put(upkeep.library_key(collection.id), _name(collection))] if any(one.library for one in added) else []


def _ttls(indexes: Sequence[Index]) -> set[tuple[int, int]]:
    return {(index.number, ttl_ms(index)) for index in indexes if index.is_ready and is_ttl(index)}


def _name(collection: Collection) -> bytes:
    return "\0".join(collection.namespace).encode()
