"""Stores and deletes the pieces of uploads."""

from collections.abc import Callable

from zkv.core.shard.atomic_batch import EndUpload, PutPiece
from zkv.core.shard.commands import ConditionError, Failed, Result
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import LARGE_PIECE, WriteBatch
from zkv.core.shard.large_values.messages import DropUploads
from zkv.core.shard.large_values.rows import piece_key
from zkv.core.shard.shard_rows import ShardRows


def apply_upload(
    rows: ShardRows, turn: WriteBatch, own: ShardDescriptor, operation: PutPiece | EndUpload, key: bytes, version: int
) -> Result:
    """Apply a step of an upload for this partition key. A new piece gets `version`."""
    if isinstance(operation, EndUpload):
        rows.uploads.end(key, operation.upload)
        return 0
    piece = piece_key(key, operation.upload, operation.place)
    if not own.owns(piece):
        return Failed(ConditionError.BORDER, 0)
    if rows.uploads.add_piece(key, operation.upload, operation.place, len(operation.value)):
        rows.change(turn, piece, version, operation.value, flags=LARGE_PIECE)
    return 0


def drop_uploads(rows: ShardRows, turn: WriteBatch, entry: DropUploads, is_locked: Callable[[bytes], bool]) -> None:
    """Delete the entry's uploads with their pieces, unless a row names one, its size differs, or its key is locked.

    A prepared write that names an upload has locked its key.
    """
    for key, upload, size in entry.uploads:
        record = rows.uploads.unnamed.get((key, upload))
        if record is None or record.size != size or is_locked(key):
            continue
        rows.uploads.remove(record)
        for place in [place for place, length in enumerate(record.lengths) if length]:
            rows.change(turn, piece_key(key, upload, place), 0, None, flags=LARGE_PIECE)
