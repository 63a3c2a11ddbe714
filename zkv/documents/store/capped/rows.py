"""The rows that give the documents of a capped collection their order. It has one bucket, in one shard.

Each insert takes the next number. Each write requires and changes the row of the totals, so numbers become visible in
their order, and a reader that has seen one has seen all before it.
"""

from struct import Struct
from typing import Final, NamedTuple

from zkv.core.client.scan import ScanRow
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import NUMBER, ORDER, TOTALS
from zkv.documents.store.layout.requests import Steps

_TOTALS: Final = Struct(">4Q")
_NUMBER_BYTES: Final = 8
_SIZE_BYTES: Final = 4


class Totals(NamedTuple):
    """`newest`: the last number that was given. `evicted`: that of the last document that was removed to make room.

    `size`: the bytes of all documents. `version`: that of the row.
    """

    newest: int = 0
    evicted: int = 0
    size: int = 0
    documents: int = 0
    version: int = 0

    def put(self, collection: Collection) -> PutIf:
        """Store the totals, unless another write has changed them."""
        return PutIf(totals_key(collection), _TOTALS.pack(*self[:-1]), self.version)


class Place(NamedTuple):
    """A document in the order. `size`: its bytes."""

    number: int
    size: int
    encoded_id: bytes

    def put(self, collection: Collection) -> Put:
        """Store the row of the order."""
        return Put(order_key(collection, self.number), self.size.to_bytes(_SIZE_BYTES, "big") + self.encoded_id)

    def put_number(self, collection: Collection) -> Put:
        """Store the row by which an update or a deletion finds the place."""
        return Put(number_key(collection, self.encoded_id), b"%d" % self.number)


def totals_key(collection: Collection) -> bytes:
    """The key of the totals."""
    return collection.prefixes[0] + TOTALS


def order_key(collection: Collection, number: int) -> bytes:
    """The key of a place."""
    return collection.prefixes[0] + ORDER + number.to_bytes(_NUMBER_BYTES, "big")


def number_key(collection: Collection, encoded_id: bytes) -> bytes:
    """The key of a document's number."""
    return collection.prefixes[0] + NUMBER + encoded_id


def totals_of(row: Row | None) -> Totals:
    """The totals in their row. Before the first insert, there is none."""
    return Totals() if row is None else Totals(*_TOTALS.unpack(row.value))._replace(version=row.version)


def read_totals(collection: Collection) -> Steps[Totals]:
    """The present totals."""
    key = totals_key(collection)
    return totals_of((yield requests.read_rows([key]))[key])


def read_places(
    collection: Collection, after: int, upto: int, limit: int, *, reverse: bool = False
) -> Steps[list[Place]]:
    """The first places with numbers above `after` and at most `upto`; none only if there are none."""
    start, end, position = order_key(collection, after + 1), order_key(collection, upto + 1), None
    while after < upto:
        page = yield requests.scan_page(start, end, limit=limit, reverse=reverse, position=position)
        if page.rows or (position := page.position) is None:
            return list(map(_place_of, page.rows))
    return []


def _place_of(row: ScanRow) -> Place:
    key, _, value = row
    size = int.from_bytes(value[:_SIZE_BYTES], "big")
    return Place(int.from_bytes(key[-_NUMBER_BYTES:], "big"), size, value[_SIZE_BYTES:])
