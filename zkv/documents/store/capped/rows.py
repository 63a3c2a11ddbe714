"""The rows that record the order of insertion in a capped collection, which has one bucket in one shard.

Each inserted document gets the next number. Each write requires and changes the row of the totals. So the numbers
become visible in their order, and a reader that has seen one number has seen all before it.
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
    """The content of the row of totals of a capped collection, and the `version` of that row.

    `newest` is the last number that a document was given, and `evicted` the number of the last evicted document. `size`
    and `documents` are the bytes and the count of all documents.
    """

    newest: int = 0
    evicted: int = 0
    size: int = 0
    documents: int = 0
    version: int = 0

    def put(self, collection: Collection) -> PutIf:
        """Build the operation that stores these totals, on condition that no other write has changed the row."""
        return PutIf(totals_key(collection), _TOTALS.pack(*self[:-1]), self.version)


class Place(NamedTuple):
    """The position of one document in the order of insertion: its number, its size in bytes, and its `_id`."""

    number: int
    size: int
    encoded_id: bytes

    def put(self, collection: Collection) -> Put:
        """Build the operation that stores the row from this number to the document."""
        return Put(order_key(collection, self.number), self.size.to_bytes(_SIZE_BYTES, "big") + self.encoded_id)

    def put_number(self, collection: Collection) -> Put:
        """Build the operation that stores the row from the `_id` to the number, for updates and deletes."""
        return Put(number_key(collection, self.encoded_id), b"%d" % self.number)


def totals_key(collection: Collection) -> bytes:
    """The key of the row with the totals of a capped collection."""
    return collection.prefixes[0] + TOTALS


def order_key(collection: Collection, number: int) -> bytes:
    """The key of the row that says which document was inserted with this number."""
    return collection.prefixes[0] + ORDER + number.to_bytes(_NUMBER_BYTES, "big")


def number_key(collection: Collection, encoded_id: bytes) -> bytes:
    """The key of the row that says with which number this document was inserted."""
    return collection.prefixes[0] + NUMBER + encoded_id


def totals_of(row: Row | None) -> Totals:
    """Decode the row of the totals. Before the first insert there is no row, and all totals are 0."""
    return Totals() if row is None else Totals(*_TOTALS.unpack(row.value))._replace(version=row.version)


def read_totals(collection: Collection) -> Steps[Totals]:
    """Read the totals of a capped collection from their row. Before the first insert, all of them are 0."""
    key = totals_key(collection)
    return totals_of((yield requests.read_rows([key]))[key])


def read_places(
    collection: Collection, after: int, upto: int, limit: int, *, reverse: bool = False
) -> Steps[list[Place]]:
    """Read up to `limit` places in the insertion order of a capped collection, with after < number <= upto.

    The result can be shorter although there are more. It is empty only if there are none.
    """
    start, end, position = order_key(collection, after + 1), order_key(collection, upto + 1), None
    while after < upto:
        page = yield requests.scan_page(start, end, limit=limit, reverse=reverse, position=position)
        if page.rows or (position := page.position) is None:
            return list(map(place_of, page.rows))
    return []


def place_of(row: ScanRow) -> Place:
    """Decode a row that says which document was inserted with a number."""
    key, _, value = row
    size = int.from_bytes(value[:_SIZE_BYTES], "big")
    return Place(int.from_bytes(key[-_NUMBER_BYTES:], "big"), size, value[_SIZE_BYTES:])
