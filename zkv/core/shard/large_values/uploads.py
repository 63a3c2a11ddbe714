"""The uploads of one shard: which pieces each has, and which row names it (rule 56).

Each upload has one record in the shard metadata. So a put need not read the old row, and no entry has to read a piece.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from zkv.core.message import Message
from zkv.core.shard.large_values.messages import LargeValue, encode
from zkv.core.shard.large_values.records import UPLOAD_RECORD, record_key
from zkv.core.shard.large_values.rows import is_piece, piece_key, upload_key
from zkv.core.shard.metadata import ShardMetadata

UploadKey = tuple[bytes, int]  # a partition key and the id of an upload


class UploadRecord(Message, frozen=True, gc=False):
    """What a shard stores about one upload.

    `lengths` has the length of each piece, with 0 for a missing one. `row` is the partition key of the row that names
    the upload, or b"". `is_ended` is true once its client has finished with it, or a row that named it has changed.
    """

    key: bytes
    upload: int
    lengths: tuple[int, ...] = ()
    row: bytes = b""
    is_ended: bool = False

    @property
    def size(self) -> int:
        """The bytes of all pieces."""
        return sum(self.lengths)


_decoder: Final = msgspec.msgpack.Decoder(UploadRecord)


class UploadTable:
    """The uploads of one replica. Only applied entries change them.

    `by_row`: those that a row names, by its partition key. `unnamed`: all others.
    """

    def __init__(self, metadata: ShardMetadata) -> None:
        self._metadata = metadata
        self.load()

    def load(self) -> None:
        """Read all records again, after a split or a merge."""
        self.records: dict[UploadKey, UploadRecord] = {}
        self.by_row: dict[bytes, UploadRecord] = {}
        self.unnamed: dict[UploadKey, UploadRecord] = {}
        for _, stored in self._metadata.of_kind(UPLOAD_RECORD):
            self._index(_decoder.decode(stored))

    def add_piece(self, key: bytes, upload: int, place: int, length: int) -> bool:
        """Note a piece. False: it must not be stored, because the upload has it already, or is a stored value."""
        record = self.records.get((key, upload)) or UploadRecord(key, upload)
        lengths = [*record.lengths, *[0] * (place + 1 - len(record.lengths))]
        if lengths[place] or record.row:
            return False
        lengths[place] = length
        self.store(replace(record, lengths=tuple(lengths)))
        return True

    def end(self, key: bytes, upload: int) -> None:
        """The client has finished with the upload."""
        record = self.records.get((key, upload))
        if record is not None and not record.is_ended:
            self.store(replace(record, is_ended=True))

    def named_by(self, key: bytes, value: LargeValue) -> bytes | None:
        """The row that names the upload of this key; b"": none does. None: its pieces are not those of the value."""
        record = self.records.get((key, value.upload))
        if record is None or len(record.lengths) != value.pieces:
            return None
        return record.row if record.lengths == tuple(map(value.length_of, range(value.pieces))) else None

    def row_changed(self, key: bytes, value: LargeValue | None) -> None:
        """Note that the row now has the header `value`. With None, the row has an ordinary value or is deleted."""
        before = self.by_row.pop(key, None)
        if before is not None:
            self.store(replace(before, row=b"", is_ended=True))
        if value is not None:
            self.store(replace(self.records[upload_key(key, value), value.upload], row=key))

    def remove(self, record: UploadRecord) -> None:
        """Delete the record of an upload that no row names."""
        del self.records[record.key, record.upload], self.unnamed[record.key, record.upload]
        self._metadata.delete(record_key(record.key, record.upload))

    def is_divided_by(self, at: bytes) -> bool:
        """Whether a shard that begins at this partition key would separate pieces from their key or their row."""
        if is_piece(at) or any(record.key < at <= row for row, record in self.by_row.items()):
            return True
        return at.endswith(b"\0") and any(key < at <= piece_key(key, upload, 0) for key, upload in self.records)

    def store(self, record: UploadRecord) -> None:
        """Add or replace a record."""
        self._metadata.put(record_key(record.key, record.upload), encode(record))
        self._index(record)

    def _index(self, record: UploadRecord) -> None:
        self.records[record.key, record.upload] = record
        if record.row:
            self.by_row[record.row] = record
            self.unnamed.pop((record.key, record.upload), None)
        else:
            self.unnamed[record.key, record.upload] = record
