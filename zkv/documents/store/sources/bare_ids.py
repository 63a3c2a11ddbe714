"""Makes documents that have only their `_id` from index entries, for queries that need no other field.

Values that compare as equal have the same key: 1 and 1.0, or a string and a symbol. In an indexed field, that is also
so for a value and an array of only that value. An `_id` is never an array. So a key gives the exact value and type of
an `_id` that is an ObjectId or a binary value, such as a UUID.
"""

from typing import Final

from bson import Binary, ObjectId

from zkv.core.shard.key_layout import Row
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.values.order import BINARY, OBJECT_ID

ID_PROJECTION: Final = {"_id": 1}
_SUBTYPE_AT: Final = 5  # in the key of a binary value: after its rank and its length


def has_exact_type(encoded_id: bytes) -> bool:
    """Whether only one BSON value has this key."""
    return encoded_id[0] in (OBJECT_ID, BINARY)


class BareId(Stored):
    """A match without its other fields. It has the version 0, so it counts as no newer than its index entry."""

    __slots__ = ()

    def __init__(self, bucket: int, encoded_id: bytes) -> None:
        assert has_exact_type(encoded_id)
        if encoded_id[0] == OBJECT_ID:
            value: object = ObjectId(encoded_id[1:])
        else:
            value = Binary(encoded_id[_SUBTYPE_AT + 1 :], encoded_id[_SUBTYPE_AT])
        super().__init__(bucket, encoded_id, Row(0, encode({"_id": value})))
