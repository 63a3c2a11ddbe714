"""Makes the order of insertion and the totals of a capped collection fit its documents.

Two rows have the number of each document, so either restores the other. A document without both becomes the newest.
"""

from collections.abc import Iterator

from zkv.core.client.read_views.ranges import take_snapshot
from zkv.core.client.steps import Steps
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.store.capped.rows import Place, place_of, read_totals, totals_key, totals_of
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.piece_headers import as_bytes, size_of
from zkv.documents.store.layout.stored_documents import document_key
from zkv.lost_parts.losses import Report, attempts


def repair_order(collection: Collection, report: Report) -> Steps[None]:
    """Repair what a snapshot shows, until one shows no fault."""
    for _ in attempts(str(collection.namespace)):
        order = _Order(collection)
        if not (yield from order.read()):
            return
        numbers = order.known_numbers()
        if unplaced := len(order.documents) - len(numbers):
            report(f"{unplaced} documents of {collection.namespace} have lost their order, and are now the newest.")
        has_changed = yield from order.repair_totals(numbers)
        for operations in order.repairs(numbers):
            has_changed = True
            yield from requests.written(operations)
        if not has_changed:
            return


class _Order:
    """A capped collection on a snapshot. `documents` has the version and the size for each encoded `_id`."""

    def __init__(self, collection: Collection) -> None:
        self.documents: dict[bytes, tuple[int, int]] = {}
        self._collection = collection
        self._prefix = collection.prefixes[0]
        self._rows: dict[bytes, Row] = {}  # of the kinds ORDER and NUMBER
        self._totals = totals_of(None)

    def read(self) -> Steps[bool]:
        """Read the rows, and return whether the collection still exists."""
        snapshot = yield from take_snapshot(k.TABLE, self._prefix)
        pages = snapshot.pages(self._prefix + k.DOCUMENT)
        while page := (yield from pages.next()):
            self.documents |= {self._id_in(key): (version, size_of(as_bytes(value))) for key, version, value in page}
        rows = yield from snapshot.between(self._prefix + k.TOTALS, self._prefix + k.COUNT).all()
        self._rows = {key: Row(version, value) for key, version, value in rows}
        self._totals = totals_of(self._rows.pop(totals_key(self._collection), None))
        index_row = yield from snapshot.read([self._prefix + k.INDEXES])
        yield from snapshot.close()
        return bool(index_row)

    def known_numbers(self) -> dict[bytes, int]:
        """The number of each document that has one. Clients reuse numbers if the totals are lost."""
        owners: dict[int, bytes] = {}
        for key, row in self._rows.items():
            if k.kind_of(key) == k.ORDER:
                number, _, encoded = place_of((key, *row))
            else:
                number, encoded = int(row.value), self._id_in(key)
            if encoded in self.documents:
                owners[number] = encoded
        return {encoded: number for number, encoded in sorted(owners.items())}

    def repair_totals(self, numbers: dict[bytes, int]) -> Steps[bool]:
        """Correct the totals, and add the other documents to `numbers`. Returns whether the totals were wrong."""
        seen, unplaced = self._totals, [encoded for encoded in self.documents if encoded not in numbers]
        size = sum([size for _, size in self.documents.values()]) - seen.size
        documents = len(self.documents) - seen.documents
        if not (size or documents or unplaced) and all(seen.evicted < one <= seen.newest for one in numbers.values()):
            return False
        highest, lowest = max(numbers.values(), default=0), min(numbers.values(), default=seen.evicted + 1)
        for _ in attempts(str(self._collection.namespace)):
            totals = yield from read_totals(self._collection)
            newest = max(totals.newest, highest)
            totals = totals._replace(size=max(totals.size + size, 0), documents=max(totals.documents + documents, 0))
            totals = totals._replace(newest=newest + len(unplaced), evicted=min(totals.evicted, lowest - 1))
            if (yield from requests.written([totals.put(self._collection)])).failed is None:
                break
        numbers.update({encoded: number for number, encoded in enumerate(unplaced, newest + 1)})
        return True

    def repairs(self, numbers: dict[bytes, int]) -> Iterator[list[AtomicOperation]]:
        """The batches that give each document the two rows for its number, and delete all other such rows."""
        collection, others = self._collection, dict(self._rows)
        for encoded, (version, size) in self.documents.items():
            place, puts = Place(numbers[encoded], size, encoded), []
            for put in (place.put(collection), place.put_number(collection)):
                stored = others.pop(put.key, Row(0, b""))
                puts += [PutIf(put.key, put.value, stored.version)] if stored.value != put.value else []
            if puts:
                yield [CheckVersion(document_key(collection, 0, encoded), version), *puts]
        for key, row in others.items():
            yield [Delete(key, row.version)]

    def _id_in(self, key: bytes) -> bytes:
        return key[len(self._prefix) + 1 :]
