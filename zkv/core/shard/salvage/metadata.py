"""Makes the metadata of a damaged replica agree with the rows that it has."""

from collections.abc import Iterable

from msgspec.structs import replace

from zkv.core.raft.messages import Entry
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, WriteBatch, unpack_row_with_ttl
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.large_values.rows import is_piece, owner_of, piece_key, place_of, upload_key, value_of
from zkv.core.shard.large_values.uploads import UploadTable
from zkv.core.shard.records import expire_of
from zkv.core.shard.salvage.key_ranges import KeyRanges
from zkv.core.shard.salvage.known_rows import stored_rows
from zkv.core.shard.state_machine import ShardStateMachine


def rebuild_metadata(machine: ShardStateMachine, turn: WriteBatch, log: Iterable[Entry]) -> None:
    """Replace lost records of uploads and expiry times, by reading all rows. The counter passes their versions.

    A lost clock continues from its last reading in the log, so no row expires early.
    """
    uploads, expirations = machine.uploads, machine.expirations
    if not expirations.clock_ms:
        for expire in filter(None, map(expire_of, log)):
            expirations.store_in_rows()
            expirations.advance(expire.clock_ms)
    for key, stored in stored_rows(machine, turn, machine.descriptor.start, machine.descriptor.end):
        row, expires_at = unpack_row_with_ttl(stored)
        machine.counter = max(machine.counter, row.version)
        if expires_at is not None:
            expirations.store_in_rows()
            expirations.stored(expires_at)
        if is_piece(key):
            uploads.add_piece(owner_of(key), *place_of(key), len(stored) - ROW_HEADER_BYTES)
        elif isinstance(value := value_of(stored, row.value), LargeValue) and key not in uploads.by_row:
            _add_upload(uploads, key, value)
            uploads.row_changed(key, value)
    for transaction in machine.transactions.prepared:
        for key, held in [write for part in machine.transactions.parts_of(transaction) for write in part.held.writes]:
            if isinstance(held, LargeValue):
                _add_upload(uploads, key, held)
    if expirations.has_times_in_rows:
        machine.rows.index.unbuilt = machine.descriptor.start


def forget_lost_rows(machine: ShardStateMachine, turn: WriteBatch, lost: KeyRanges) -> None:
    """Free the uploads and old expiry records of lost rows. An upload that lacks a piece can no longer be named."""
    rows, uploads = machine.rows, machine.uploads
    for key in [*uploads.by_row, *machine.expirations.old.by_key]:
        if lost.has(key) and rows.stored(turn, key) is None:
            rows.change(turn, key, machine.counter, None)
    for record in list(uploads.unnamed.values()):
        lengths = list(record.lengths)
        for place in range(len(lengths)):
            piece = piece_key(record.key, record.upload, place)
            if lost.has(piece) and rows.stored(turn, piece) is None:
                lengths[place] = 0
        uploads.store(replace(record, lengths=tuple(lengths)))
    rows.report_changes(turn)


def _add_upload(uploads: UploadTable, key: bytes, value: LargeValue) -> None:
    for place in range(value.pieces):
        uploads.add_piece(upload_key(key, value), value.upload, place, value.length_of(place))
