"""The digest of one replica as of one log entry, for `zkv verify`."""

from hashlib import sha256

import msgspec

from zkv import limits
from zkv.core.node.read_views.pinned_shard import PinnedShard, StoredRows
from zkv.core.raft.ready import EntryId
from zkv.core.shard.key_layout import PinningReader
from zkv.core.shard.read_views.spares import Digest
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.snapshot.row_stream import DATA, PAUSE, PinnedRows

_encode = msgspec.msgpack.Encoder().encode


class PinnedDigest(PinnedShard):
    """Hashes the stored rows, sessions and metadata of a replica in steps. It has no pages.

    The digest depends neither on the steps nor on the spaces of the engine, which differ between replicas.
    """

    def __init__(self, machine: ShardStateMachine, rows: PinningReader, last: EntryId) -> None:
        super().__init__(machine, rows, last)
        self._page = None
        self._stream: PinnedRows | None = PinnedRows(rows, sessions=machine.session_space, ranges=machine.row_slices())
        self._hash = sha256()
        self._count = 0

    def _open_scans(self, machine: ShardStateMachine, rows: PinningReader) -> list[StoredRows]:
        return []

    def release(self) -> None:
        """Drop the iterators. No digest can be read afterwards."""
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def advance(self, request: int) -> Digest | None:
        """Hash as many further rows as a page has, and return the reply to this request. None: they were dropped."""
        if self._stream is None:
            return None
        size = 0
        for count, row in enumerate(self._stream, 1):
            if row != PAUSE:
                encoded = _encode(row)
                self._hash.update(encoded)
                self._count += row[0] == DATA
                size += len(encoded)
            if row == PAUSE or count >= limits.SCAN_PAGE_ROWS_MAX or size >= limits.SCAN_PAGE_BYTES_MAX:
                return Digest(request, self._count, b"")
        return Digest(request, self._count, self._hash.digest())
