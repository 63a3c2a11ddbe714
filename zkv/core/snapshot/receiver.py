"""The receiving end of a snapshot stream: checks the chunks and writes them into a new space (rules 20, 21).

It reads no clock and no socket. Of the engine it reads only the rows of a partial snapshot, through `rows`. See
`zkv.core.snapshot.sender` and `zkv.core.snapshot.resume`.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from zkv import limits
from zkv.core.shard.blocks import BlockRows, check_block
from zkv.core.shard.key_layout import KvReader, WriteBatch, change_key, row_key, session_key
from zkv.core.shard.merge.entries import MergeState
from zkv.core.snapshot.messages import (
    ResumeCredit,
    SnapshotBlock,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotOffer,
)
from zkv.core.snapshot.resume import EngineRange, apply_difference, chained_digests, compare, is_ordered, next_key
from zkv.core.snapshot.row_stream import (
    CHANGE,
    DATA,
    MERGE_CHANGE,
    MERGE_DATA,
    MERGE_SESSION,
    ROW_OVERHEAD_BYTES,
    SESSION,
    chained,
    chained_block,
    size_of,
)
from zkv.core.snapshot.sender import GIVE_UP_MS, RESEND_MS


@dataclass(slots=True)
class _Compared:
    """A digest that arrived, and which of its rows are still missing."""

    digest: SnapshotDigest
    wanted: tuple[int, ...]
    kept_bytes: int
    received_bytes: int = 0


class SnapshotReceiver:
    """The member's end of one stream. It fills `space`, a number that was never used before (rule 20).

    `reached` is the last key of a partial snapshot in that space, if the sender can resume it. None: the space is
    empty. If the shard is part of a merge, the rows copied so far go to the space `brought`, a new number too.
    Otherwise it is 0.

    The caller, in this order: (1) deletes the space of an earlier, aborted stream. (2) Writes what `receive` returns,
    then sends `credit()`. (3) Once `complete`, writes the descriptor and the applied row, which name `space`, in one
    batch. (4) Flushes the engine, then the reset record of the log, and only then replies SnapshotInstalled (rule 21).

    Before that batch no descriptor names the spaces, so rows of an aborted stream are never visible. To a chunk of an
    unknown stream the caller replies SnapshotInstalled(installed=False).
    """

    def __init__(
        self,
        *,
        offer: SnapshotOffer,
        space: int,
        now_ms: int,
        merging: MergeState = MergeState(),  # noqa: B008  # frozen
        brought: int = 0,
        reached: bytes | None = None,
    ) -> None:
        self.offer = offer
        self.space = space
        self.merge_space = brought
        self.merging = _with_space(merging, brought)
        self.began_ms = now_ms
        self.complete = False
        self.is_corrupt = False  # a chunk was corrupt: reply `refusal()` and drop the stream
        self.bytes_received = 0  # including `bytes_kept`
        self.bytes_kept = 0  # rows of the partial snapshot that were reused
        self.last_key = reached  # last key of all rows that are stored or returned by `receive`
        self._partial_end = reached
        self._start = b""  # digests have covered all keys before it
        self._compared: dict[int, _Compared] = {}  # digests with missing rows, or after a missing chunk
        self._next = 0
        self._checksum = 0
        self._now_ms = now_ms
        self._progress_ms = now_ms
        self._sent_ms = now_ms

    def replaced_by(self, offer: SnapshotOffer) -> bool:
        """Return whether this offer replaces the stream: another stream, of no older leader and index."""
        current = self.offer
        return offer.stream != current.stream and (offer.term, offer.index) >= (current.term, current.index)

    def compare(self, digest: SnapshotDigest, rows: KvReader) -> list[EngineRange] | None:
        """Compare a digest with the partial snapshot, and note which rows the sender must send.

        Return the ranges to delete in this turn, before `credit(digest.number)` is sent. None: send no reply, or the
        stream `is_corrupt`.
        """
        number = digest.number
        is_expected = self._next <= number < self._next + limits.SNAPSHOT_CREDIT_CHUNKS
        if digest.stream != self.offer.stream or self._has_ended or not is_expected:
            return None
        if number in self._compared:
            return []
        if self._partial_end is None or not is_ordered(digest):
            self.is_corrupt = True
            return None
        result = compare(rows, self.space, digest)
        self._compared[number] = _Compared(digest, result.different, result.kept_bytes)
        self._progress_ms = self._now_ms
        self._advance_digests()
        return None if self.is_corrupt else result.excess

    def receive(self, chunk: SnapshotChunk, rows: KvReader) -> WriteBatch | None:
        """Accept the next chunk, or one that was requested after a digest, and return the rows to write.

        The last chunk sets `complete`. None: the chunk is ignored, or it is corrupt and has set `is_corrupt`.
        """
        if chunk.stream != self.offer.stream or self._has_ended:
            return None
        compared = self._compared.get(chunk.number)
        if compared is not None:
            return self._receive_missing(compared, chunk, rows)
        if chunk.number != self._next:
            return None
        checksum = chained(self._checksum, chunk.rows)
        if checksum != chunk.checksum or not self.has_compared_all:
            self.is_corrupt = True
            return None
        changes = self._to_stored_rows(chunk)
        if changes is None:
            self.is_corrupt = True
            return None
        self._advance_reached(chunk)
        self._checksum = checksum
        self._next += 1
        self.complete = chunk.last
        self.bytes_received += size_of(chunk.rows)
        self._progress_ms = self._now_ms
        return changes

    def receive_block(self, message: SnapshotBlock) -> BlockRows | None:
        """Accept the next block, and return its rows. None: it is ignored, or it is corrupt and has set `is_corrupt`.

        Its keys must lie in the shard's range, and follow all keys that the space has.
        """
        if message.stream != self.offer.stream or self._has_ended or message.number != self._next:
            return None
        shard = self.offer.info
        start = shard.start if self.last_key is None else max(shard.start, next_key(self.last_key))
        block = check_block(message.block, start, shard.end)
        if block is None or not self.has_compared_all:
            self.is_corrupt = True
            return None
        self.last_key = block.keys[-1]
        self._checksum = chained_block(self._checksum, message.block)
        self._next += 1
        self.bytes_received += sum(map(len, block.keys + block.rows)) + ROW_OVERHEAD_BYTES * len(block.keys)
        self._progress_ms = self._now_ms
        return block

    def _to_stored_rows(self, chunk: SnapshotChunk) -> WriteBatch | None:
        """Return the chunk's rows under their engine keys in the new spaces. None: a row has an unexpected kind."""
        if {kind for kind, _, _ in chunk.rows} == {DATA}:
            space = row_key(self.space, b"")
            return {space + key: value for _, key, value in chunk.rows}
        changes: WriteBatch = {}
        for kind, key, value in chunk.rows:
            stored = self._stored_key(kind, key)
            if stored is None:
                return None
            changes[stored] = value
        return changes

    def _stored_key(self, kind: bytes, key: bytes) -> bytes | None:
        if kind == DATA:
            return row_key(self.space, key)
        if kind == SESSION:
            return session_key(self.space, key)
        if kind == CHANGE:
            return change_key(self.space, key)
        if kind == MERGE_DATA and self.merge_space:
            return row_key(self.merge_space, key)
        if kind == MERGE_SESSION and self.merge_space:
            return session_key(self.merge_space, key)
        if kind == MERGE_CHANGE and self.merge_space:
            return change_key(self.merge_space, key)
        return None

    def _receive_missing(self, compared: _Compared, chunk: SnapshotChunk, rows: KvReader) -> WriteBatch | None:
        """Accept the rows that were requested after a digest, and return the writes that store them.

        Returns None for a duplicate chunk, and for a corrupt one, which also sets `is_corrupt`.
        """
        if not compared.wanted:
            return None
        changes = apply_difference(rows, self.space, compared.digest, compared.wanted, chunk)
        if changes is None:
            self.is_corrupt = True
            return None
        self._advance_reached(chunk)
        compared.wanted = ()
        compared.received_bytes = size_of(chunk.rows)
        self._progress_ms = self._now_ms
        self._advance_digests()
        return None if self.is_corrupt else changes

    def _advance_reached(self, chunk: SnapshotChunk) -> None:
        """Advance `last_key` to the highest key among the chunk's data rows, unless it is already higher."""
        last = max([key for kind, key, _ in chunk.rows if kind == DATA], default=self.last_key)
        if last is not None:
            self.last_key = max(last, self.last_key or b"")

    def _advance_digests(self) -> None:
        """Count the next digests as received, in order, until one has not arrived or still lacks rows.

        A digest with a wrong checksum or start sets `is_corrupt` instead.
        """
        while (compared := self._compared.get(self._next)) is not None and not compared.wanted:
            digest = compared.digest
            checksum = chained_digests(self._checksum, digest.digests)
            if checksum != digest.checksum or digest.start != self._start:
                self.is_corrupt = True
                return
            del self._compared[self._next]
            self._checksum = checksum
            self._start = next_key(digest.digests[-1][0])
            self._next += 1
            self.bytes_kept += compared.kept_bytes
            self.bytes_received += compared.kept_bytes + compared.received_bytes

    @property
    def _has_ended(self) -> bool:
        return self.complete or self.is_corrupt

    @property
    def has_compared_all(self) -> bool:
        """Whether the whole partial snapshot has been compared. Otherwise deleted rows could remain."""
        return self._partial_end is None or self._start > self._partial_end

    def credit(self, number: int = -1) -> SnapshotCredit | ResumeCredit:
        """Return the acknowledgement to send after each written chunk: chunks received, and chunks accepted.

        `number`: the digest to reply to. The reply lists the positions with missing rows.
        """
        self._sent_ms = self._now_ms
        offer = self.offer
        limit = self._next + limits.SNAPSHOT_CREDIT_CHUNKS
        if self.has_compared_all:
            return SnapshotCredit(offer.target, offer.sender, offer.stream, self._next, limit)
        assert self._partial_end is not None
        wanted = self._compared[number].wanted if number in self._compared else ()
        return ResumeCredit(
            offer.target, offer.sender, offer.stream, self._next, limit, self._partial_end, number, wanted
        )

    def installed(self) -> SnapshotInstalled:
        """Return the reply for a snapshot that is durable and in use."""
        assert self.complete
        offer = self.offer
        return SnapshotInstalled(offer.target, offer.sender, offer.stream, True, offer.index)

    def refusal(self) -> SnapshotInstalled:
        """Return the reply for a stream that ends here without a result."""
        offer = self.offer
        return SnapshotInstalled(offer.target, offer.sender, offer.stream, False, offer.index)

    def tick(self, now_ms: int) -> SnapshotCredit | ResumeCredit | None:
        """Return the credit again if nothing arrived for RESEND_MS, because the last one may be lost."""
        self._now_ms = now_ms
        if self._has_ended or now_ms - max(self._progress_ms, self._sent_ms) < RESEND_MS:
            return None
        return self.credit(min((number for number, compared in self._compared.items() if compared.wanted), default=-1))

    def expired(self, now_ms: int) -> bool:
        """Whether an incomplete stream has made no progress for GIVE_UP_MS, so that the caller must end it."""
        return not self.complete and now_ms - self._progress_ms >= GIVE_UP_MS


def _with_space(merging: MergeState, space: int) -> MergeState:
    """Return the merge state with the receiver's own space for the copied rows."""
    absorbing = merging.copying
    return merging if absorbing is None else replace(merging, copying=replace(absorbing, space=space))
