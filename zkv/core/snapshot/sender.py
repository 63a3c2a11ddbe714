"""The sending end of a snapshot stream: sends rows in numbered chunks, limited by credit (rules 20, 21).

Neither end reads a clock, an engine or a socket. The owner passes `now_ms` to `tick` before it passes messages. It
sends the returned messages, and writes what `SnapshotReceiver.receive` returns. Lost, duplicated and reordered messages
do no harm: the receiver accepts only the next chunk, credit only grows, and chunks without credit are sent again.

If the member has a partial snapshot (`zkv.core.snapshot.resume`), it first gets digests of the rows within it, one
chunk each. The sender then sends the rows that differ. These chunks are independent, so they may arrive in any order.
"""

from dataclasses import dataclass
from enum import Enum
from typing import Final

from zkv import limits
from zkv.core.shard.blocks import pack_block
from zkv.core.snapshot.messages import (
    ResumeCredit,
    SnapshotBlock,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotOffer,
    StreamPart,
)
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.core.snapshot.resume import chained_digests, digest_rows, next_key, wanted_rows
from zkv.core.snapshot.row_stream import (
    DATA,
    PAUSE,
    ROW_OVERHEAD_BYTES,
    RowStream,
    SnapshotRow,
    chained,
    chained_block,
    size_of,
)

RESEND_MS: Final = 1_000  # resend after this long without progress
GIVE_UP_MS: Final = 30_000  # end the stream after this long without progress, and release the engine's iterator
_FAST_BLOCK_CHUNKS: Final = 3  # a block of a fast stream has the size of this many chunks: all that a turn may send


class SenderState(Enum):
    """State of the sending end."""

    STREAMING = "streaming"
    DONE = "done"  # the member replied: see `SnapshotSender.installed`
    FAILED = "failed"  # no progress for GIVE_UP_MS; the member may be offered another stream


@dataclass(slots=True)
class _PendingChunk:
    """A chunk without credit: its rows, and the last message about it."""

    rows: tuple[SnapshotRow, ...]
    size: int  # of all rows
    message: StreamPart
    digest: SnapshotDigest | None = None  # the digest that was sent first, if any
    sent: int = 0  # bytes of `size` that had to be sent

    @property
    def kept_bytes(self) -> int:
        """Bytes that the member already had."""
        return self.size - self.sent


class SnapshotSender:
    """The leader's end of one stream. It owns `rows` and closes them at the end of the stream.

    Invariants: at most SNAPSHOT_CREDIT_CHUNKS chunks are held. Each chunk is cut once and held until it is credited.
    `pace` is shared with the other streams of the node.
    """

    def __init__(self, *, offer: SnapshotOffer, rows: RowStream, now_ms: int, pace: RateLimiter | None = None) -> None:
        self.offer = offer
        self.began_ms = now_ms
        self.state = SenderState.STREAMING
        self.installed = False
        self.sends_blocks = False  # set by the owner
        self.chunks_credited = 0
        self.bytes_credited = 0
        self.bytes_kept = 0  # part of `bytes_credited` that the member already had
        self._rows = rows
        self._next_row = next(rows, None)
        self._has_cut_all = False
        self._pace = pace or RateLimiter()
        self._next = 0
        self._limit = 0  # the member accepts chunks below it
        self._throttled_ms = now_ms  # last time the rate limit delayed a chunk that the member accepts
        self._checksum = 0
        self._partial_end: bytes | None = None  # last key of the member's partial snapshot, until its digests are sent
        self._start = b""  # start key of the next digest
        self._pending_chunks: dict[int, _PendingChunk] = {}
        self._now_ms = now_ms
        self._progress_ms = now_ms
        self._sent_ms = now_ms

    def start(self) -> SnapshotOffer:
        """Return the offer, which the caller sends as the first message of the stream."""
        return self.offer

    def receive(self, message: SnapshotCredit | ResumeCredit | SnapshotInstalled) -> list[StreamPart]:
        """Handle a credit of the member, and return the chunks or digests to send now.

        A SnapshotInstalled ends the stream. Messages of other streams are ignored.
        """
        if message.stream != self.offer.stream or self.state is not SenderState.STREAMING:
            return []
        if isinstance(message, SnapshotInstalled):
            self.installed = message.installed
            self._end(SenderState.DONE)
            return []
        if message.next > self._next:
            return []
        if isinstance(message, ResumeCredit) and self._next == 0:
            self._partial_end = message.partial_end
        self._credit(message.next)
        self._limit = max(self._limit, min(message.limit, self.chunks_credited + limits.SNAPSHOT_CREDIT_CHUNKS))
        wanted = self._requested_rows(message) if isinstance(message, ResumeCredit) else []
        return wanted + self._send_allowed()

    def _requested_rows(self, message: ResumeCredit) -> list[StreamPart]:
        """Return a chunk with the rows that the member requested after a digest, or [] if there is no such request.

        The rows are deducted from the rate limit, and may overdraw it.
        """
        pending = self._pending_chunks.get(message.number)
        if pending is None or pending.digest is None or not message.requested:
            return []
        rows = tuple(wanted_rows(pending.digest, pending.rows, message.requested))
        offer = self.offer
        chunk = SnapshotChunk(
            offer.sender, offer.target, offer.stream, message.number, rows, chained(0, rows), last=False
        )
        pending.message, pending.sent = chunk, size_of(rows)
        self._pace.spend(pending.sent)
        self._progress_ms = self._sent_ms = self._now_ms
        return [chunk]

    def _send_allowed(self) -> list[StreamPart]:
        """Cut and return the next chunks or digests, as far as the member's credit and the rate limit allow."""
        chunks: list[StreamPart] = []
        while self._accepts_next():
            if not self._pace.can_send:
                self._throttled_ms = self._now_ms
                break
            if self._next_row is PAUSE:
                self._next_row = next(self._rows, None)
                self._pace.spend_turn(limits.SNAPSHOT_TURN_BYTES)
                continue
            width = _FAST_BLOCK_CHUNKS if self.sends_blocks and self._is_fast() else 1
            pending = self._cut(width) if self._partial_end is None else self._cut_digest(self._partial_end)
            self._pending_chunks[self._next] = pending
            self._next += 1
            chunks.append(pending.message)
            spend = self._pace.spend if pending.digest is None else self._pace.spend_turn
            spend(pending.size)
            self._pace.spend_turn(max(width * limits.SNAPSHOT_CHUNK_BYTES - pending.size, 0))  # small rows take as long
        if chunks:
            self._sent_ms = self._now_ms
        return chunks

    def _accepts_next(self) -> bool:
        """Whether there is another chunk or digest, and the member's credit allows it now.

        The first chunk after the digests waits until all digests are credited.
        """
        if self._next >= self._limit or self._has_cut_all:
            return False
        if self._partial_end is not None:
            return len(self._pending_chunks) < limits.RESUME_CREDIT_CHUNKS
        return all(pending.digest is None for pending in self._pending_chunks.values())

    def tick(self, now_ms: int) -> list[SnapshotOffer | StreamPart]:
        """Return the messages due now: delayed chunks, or after RESEND_MS the uncredited chunks or the offer again.

        After GIVE_UP_MS without progress, the stream ends as FAILED.
        """
        self._now_ms = now_ms
        if self.state is not SenderState.STREAMING:
            return []
        chunks = self._send_allowed()
        if chunks:
            return list(chunks)
        if now_ms - max(self._progress_ms, self._throttled_ms) >= GIVE_UP_MS:
            self._end(SenderState.FAILED)
            return []
        if now_ms - max(self._progress_ms, self._sent_ms) < RESEND_MS:
            return []
        self._sent_ms = now_ms
        if not self._pending_chunks:
            return [self.offer]
        return [pending.message for pending in self._pending_chunks.values()]

    def close(self) -> None:
        """End a running stream as FAILED and close its rows, because the leadership or the member is lost."""
        if self.state is SenderState.STREAMING:
            self._end(SenderState.FAILED)

    def _end(self, state: SenderState) -> None:
        self.state = state
        self._pending_chunks.clear()
        self._next_row = None
        self._rows.close()

    def _credit(self, received: int) -> None:
        """Release all chunks below `received`, which the member has."""
        for number in range(self.chunks_credited, received):
            pending = self._pending_chunks.pop(number)
            self.bytes_credited += pending.size
            self.bytes_kept += pending.kept_bytes
            self.chunks_credited = number + 1
            self._progress_ms = self._now_ms

    def _cut(self, chunks: int) -> _PendingChunk:
        """Take the next rows from the stream, and return them as a block, or as a chunk with the chained checksum."""
        rows, size = self._take_rows(None, chunks)
        self._has_cut_all = self._next_row is None
        offer = self.offer
        if self.sends_blocks and rows and rows[-1][0] == DATA and not self._has_cut_all:  # users' rows come first
            block = pack_block([row[1] for row in rows], [row[2] for row in rows])
            self._checksum = chained_block(self._checksum, block)
            message = SnapshotBlock(offer.sender, offer.target, offer.stream, self._next, block)
            return _PendingChunk((), size, message, sent=size)
        self._checksum = chained(self._checksum, rows)
        chunk = SnapshotChunk(
            offer.sender, offer.target, offer.stream, self._next, rows, self._checksum, self._has_cut_all
        )
        return _PendingChunk(rows, size, chunk, sent=size)

    def _is_fast(self) -> bool:
        """Whether the link has carried so much that a large block gets its credit within RESEND_MS."""
        periods = 1 + (self._now_ms - self.began_ms) // RESEND_MS
        return self.bytes_credited - self.bytes_kept >= periods * limits.SNAPSHOT_TURN_BYTES

    def _cut_digest(self, partial_end: bytes) -> _PendingChunk:
        """Return the next chunk as a digest. The last digest reaches to the end of the partial snapshot."""
        rows, size = self._take_rows(partial_end)
        is_last = not _is_within(self._next_row, partial_end)
        digests = digest_rows(rows, partial_end if is_last else None)
        self._checksum = chained_digests(self._checksum, digests)
        offer = self.offer
        digest = SnapshotDigest(
            offer.sender, offer.target, offer.stream, self._next, self._start, digests, self._checksum
        )
        self._start = next_key(digests[-1][0])
        self._partial_end = None if is_last else partial_end
        return _PendingChunk(rows, size, digest, digest)

    def _take_rows(self, partial_end: bytes | None, chunks: int = 1) -> tuple[tuple[SnapshotRow, ...], int]:
        """Take the next rows, up to `chunks` times SNAPSHOT_CHUNK_BYTES and SNAPSHOT_CHUNK_ROWS, with their size.

        A first row above the byte limit is taken alone. It stops at a PAUSE, at the end of the stream, and after the
        key `partial_end` if one is given, so the result may have no rows.
        """
        rows: list[SnapshotRow] = []
        size, bytes_max, rows_max = 0, chunks * limits.SNAPSHOT_CHUNK_BYTES, chunks * limits.SNAPSHOT_CHUNK_ROWS
        row = self._next_row
        stream = iter(self._rows)
        while row is not None and row is not PAUSE and (partial_end is None or _is_within(row, partial_end)):
            row_bytes = len(row[1]) + len(row[2]) + ROW_OVERHEAD_BYTES  # inlined `row_size`, for speed
            if rows and (size + row_bytes > bytes_max or len(rows) >= rows_max):
                break
            size += row_bytes
            rows.append(row)
            row = next(stream, None)
        self._next_row = row
        return tuple(rows), size


def _is_within(row: SnapshotRow | None, partial_end: bytes) -> bool:
    """Return whether the row exists and lies within the member's partial snapshot."""
    return row is not None and row[0] == DATA and row[1] <= partial_end
