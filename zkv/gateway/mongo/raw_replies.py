"""Puts stored documents into replies as bytes, without decoding them."""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain
from types import MappingProxyType
from typing import Any, Final

import bson
from bson import Int64

_ARRAY: Final = b"\x04"
_DOCUMENT: Final = b"\x03"
_NAMES: Final = [b"%b%d\0" % (_DOCUMENT, index) for index in range(1_001)]  # of the elements of an array


class RawDocument(Mapping[str, Any]):
    """A document that `bson.encode` copies as it is. Without its C extension, `bson` does so only for a Mapping."""

    __slots__ = ("raw",)
    _type_marker = 101  # of bson.raw_bson.RawBSONDocument, whose constructor checks the document again

    def __init__(self, raw: bytes) -> None:
        self.raw = raw

    def __getitem__(self, name: str) -> Any:
        return bson.decode(self.raw)[name]

    def __iter__(self) -> Iterator[str]:
        return iter(bson.decode(self.raw))

    def __len__(self) -> int:
        return len(bson.decode(self.raw))


class RawCursor(RawDocument):
    """The field `cursor` of a reply, with its id and the number of its documents."""

    __slots__ = ("count", "id")

    def __init__(self, raw: bytes, cursor_id: int, count: int) -> None:
        self.raw = raw
        self.id = cursor_id
        self.count = count


def cursor_reply(
    namespace: str,
    cursor_id: int,
    batch: Sequence[bytes],
    *,
    is_first: bool = True,
    fields: Mapping[str, Any] = MappingProxyType({}),
) -> dict[str, Any]:
    """Build the reply with a batch of encoded documents.

    A `cursor_id` of 0 tells the driver that no batch follows. `fields` are added to the reply's `cursor`.
    """
    rest = bson.encode(fields)[4:] if fields else b"\0"
    elements = _array(b"firstBatch" if is_first else b"nextBatch", batch) + _identity(cursor_id, namespace) + rest
    raw = (len(elements) + 4).to_bytes(4, "little") + elements
    return {"cursor": RawCursor(raw, cursor_id, len(batch)), "ok": 1.0}


@lru_cache
def _identity(cursor_id: int, namespace: str) -> bytes:
    """Return the encoded fields `id` and `ns` of a cursor reply."""
    return bson.encode({"id": Int64(cursor_id), "ns": namespace})[4:-1]


def _array(name: bytes, documents: Sequence[bytes]) -> bytes:
    names = _NAMES
    if len(documents) > len(names):
        names = [b"%b%d\0" % (_DOCUMENT, index) for index in range(len(documents))]
    if len(documents) == 1:  # the usual case, for speed
        elements = names[0] + documents[0]
    else:
        elements = b"".join(chain.from_iterable(zip(names, documents, strict=False)))
    return b"%b%b\0%b%b\0" % (_ARRAY, name, (len(elements) + 5).to_bytes(4, "little"), elements)
