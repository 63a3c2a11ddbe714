"""Extends a write to a capped collection: it records the order and the totals, and evicts the oldest documents."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete
from zkv.documents.meter import each
from zkv.documents.store.capped.options import Cap
from zkv.documents.store.capped.rows import Place, Totals, number_key, order_key, read_places, totals_key, totals_of
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.validators import keeps_before
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.store.writing.row_operations import Change, change_of
from zkv.documents.store.writing.update_and_upsert_effects import Effect


class CappedWrite(NamedTuple):
    """The additions to a write of a capped collection. `operations` and `evictions` must be in the same commit.

    `is_complete` says that the collection is within its limits after that commit. It is False if one log entry cannot
    evict enough, or if the next document to evict is one that the write itself changes.
    """

    operations: Sequence[AtomicOperation]
    evictions: Sequence[Change]
    is_complete: bool


def capped_write(collection: Collection, cap: Cap, changes: Sequence[Change]) -> Steps[CappedWrite | None]:
    """Compute what a capped collection must write beside these changes. Without changes, it only evicts.

    Returns None if another write has interfered, so that the caller must begin again.
    """
    keys = {one.encoded_id: number_key(collection, one.encoded_id) for one in changes if one.before is not None}
    rows = yield from requests.read_many_rows([totals_key(collection), *keys.values()], limits.READ_ROWS)
    before = totals = totals_of(rows[totals_key(collection)])
    numbers = {encoded: int(row.value) for encoded, key in keys.items() if (row := rows[key]) is not None}
    operations: list[AtomicOperation] = []
    for change in each(changes):
        if change.before is not None and change.encoded_id not in numbers:
            return None
        totals = _apply(collection, change, totals, numbers, operations)
    makes_room = not changes or totals.newest > before.newest  # as in MongoDB, an update removes nothing
    evictions: list[Change] = []
    if makes_room and cap.is_exceeded(totals.size, totals.documents):
        places = yield from _oldest(collection, cap, totals, before.newest, {one.encoded_id for one in changes})
        ids = [one.encoded_id for one in places]
        found = (yield from read_documents(OpenCollection(collection), ids)) if ids else []
        if len(found) < len(places):
            return None
        room = limits.CHANGED_ENTRIES_MAX - sum(len(one.entries) for one in changes)
        for place, stored in zip(each(places), found, strict=True):
            eviction = change_of(collection, Effect(stored, None, True), validates=False)
            assert eviction is not None
            if (room := room - len(eviction.entries)) < 0:
                break
            evictions.append(eviction)
            totals = _apply(collection, eviction, totals, {place.encoded_id: place.number}, operations)
            totals = totals._replace(evicted=place.number)
    is_complete = not (makes_room and cap.is_exceeded(totals.size, totals.documents))
    return CappedWrite([totals.put(collection), *operations], evictions, is_complete)


def _apply(
    collection: Collection, change: Change, totals: Totals, numbers: dict[bytes, int], operations: list[AtomicOperation]
) -> Totals:
    """Append the operations on the order rows for one change to `operations`, and return the totals after it.

    An inserted document gets the next number, which is also put into `numbers`.
    """
    encoded, before, after = change.encoded_id, change.before, change.after
    old, new = len(before.row.value) if before is not None else 0, len(after.content) if after is not None else 0
    if before is None:
        place = Place(totals.newest + 1, new, encoded)
        numbers[encoded], totals = place.number, totals._replace(newest=place.number)
        operations += [place.put(collection), place.put_number(collection)]
    elif after is None:
        operations += [Delete(order_key(collection, numbers[encoded])), Delete(number_key(collection, encoded))]
    elif old != new:
        operations.append(Place(numbers[encoded], new, encoded).put(collection))
    documents = totals.documents + (after is not None) - (before is not None)
    return totals._replace(size=max(totals.size + new - old, 0), documents=max(documents, 0))


def _oldest(collection: Collection, cap: Cap, totals: Totals, newest: int, kept: set[bytes]) -> Steps[list[Place]]:
    """Choose the oldest documents to evict, until the collection is within its limits.

    The choice ends early when one log entry is full, or at a document whose encoded `_id` is in `kept`.
    """
    bytes_max = limits.EVENT_BEFORE_BYTES_MAX if keeps_before(collection.validation) else limits.PAGE_BYTES
    found: list[Place] = []
    size, after = 0, totals.evicted
    while page := (yield from read_places(collection, after, newest, 2 * (len(found) + len(kept)) + 2)):
        for place in page:
            is_full = len(found) >= limits.EVICTED_ROWS or (bool(found) and size + place.size > bytes_max)
            if is_full or place.encoded_id in kept:
                return found
            found.append(place)
            size, after = size + place.size, place.number
            if not cap.is_exceeded(totals.size - size, totals.documents - len(found)):
                return found
    return found


@contextmanager
def in_queue(state: StoreState, collection: Collection) -> Iterator[Steps[None]]:
    """Queue the writers of one capped collection in this process. The yielded steps wait for the earlier writers.

    They wait for at most ATTEMPTS_MAX round trips. Each write changes the row of the totals, so concurrent writers
    would only make each other fail.
    """
    name, own = (collection.namespace, b""), object()
    queue = state.rows.queues.setdefault(name, [])
    queue.append(own)

    def wait() -> Steps[None]:
        for _ in range(limits.ATTEMPTS_MAX):
            if queue[0] is own:
                return
            yield requests.read_rows([totals_key(collection)])  # one round trip

    try:
        yield wait()
    finally:
        queue.remove(own)
        if not queue:
            state.rows.queues.pop(name, None)
