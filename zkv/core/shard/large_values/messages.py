"""The header of a large value, and the log entry that deletes pieces.

A value above the limit of a row is stored in pieces. A client uploads them under a random number, and then writes a
row with a header that names this upload. Pieces never change, so they can be read at any time while they exist.
"""

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from zkv import limits
from zkv.core.message import Message

FIRST_BYTES: Final = 64  # of a value, which its header repeats
UploadId = Annotated[int, Meta(ge=1, le=2**63 - 1)]
Place = Annotated[int, Meta(ge=0, lt=limits.PIECES_MAX)]


class LargeValue(Message, frozen=True, gc=False):
    """A value in pieces of `piece_bytes`; the last one may be shorter. `first`: its first bytes.

    `is_appended`: the key of the row was not known during the upload, so the pieces belong to its prefix.
    """

    upload: UploadId
    size: Annotated[int, Meta(ge=1, le=limits.LARGE_VALUE_BYTES_MAX)]
    piece_bytes: Annotated[int, Meta(ge=1, le=limits.PIECE_BYTES)]
    first: Annotated[bytes, Meta(max_length=FIRST_BYTES)]
    is_appended: bool = False

    @property
    def pieces(self) -> int:
        """The number of pieces."""
        return -(-self.size // self.piece_bytes)

    def length_of(self, place: int) -> int:
        """The bytes of one piece."""
        return min(self.piece_bytes, self.size - place * self.piece_bytes)


StoredValue = bytes | LargeValue
HEADER_BYTES: Final = 32 + FIRST_BYTES  # upper bound on an encoded LargeValue


class DropUploads(Message, frozen=True, gc=False):
    """Log entry: delete the pieces of these uploads, each with its partition key, its id and its size.

    An upload stays if it has another size by now, if a row names it, or if a transaction has locked its key.
    """

    uploads: tuple[tuple[bytes, int, int], ...]


encode = msgspec.msgpack.Encoder().encode
_header = msgspec.msgpack.Decoder(LargeValue)
_drop = msgspec.msgpack.Decoder(DropUploads)


def decode_header(data: bytes) -> LargeValue:
    """Decode the value of a row with the flag LARGE_HEADER. Raises ValueError for anything else."""
    return _header.decode(data)


def decode_drop(payload: bytes) -> DropUploads:
    """Decode the payload of a DROP_UPLOADS entry. Raises ValueError for anything else."""
    return _drop.decode(payload)


def size_of(value: StoredValue) -> int:
    """The bytes of a value, in its row or in pieces."""
    return value.size if isinstance(value, LargeValue) else len(value)
