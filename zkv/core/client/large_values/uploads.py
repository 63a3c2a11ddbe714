"""Writes a value in pieces, without holding all of it."""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.client.operations import Bytes, Level, check_value_size, copies_of, failed, key_bytes
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, NewUploadId, ReplyInfo
from zkv.core.client.steps import Steps, Together
from zkv.core.shard.atomic_batch import (
    ANY_VERSION,
    AppendLarge,
    AtomicOperation,
    EndUpload,
    PutLarge,
    PutPiece,
    PutWithTtl,
)
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, Put, PutIf
from zkv.core.shard.large_values.messages import FIRST_BYTES, LargeValue, StoredValue, encode
from zkv.errors import InvalidRequest, ZkvError

PIECES_AT_ONCE: Final = 2  # a client has this many pieces in flight; more would delay other clients


class Upload:
    """Sends one value of one key in pieces. Readers see it only after a write stores the header from `finish`.

    `size` counts the bytes so far. After any error the upload has ended. Simulations pass a smaller `piece_bytes`.
    """

    def __init__(
        self, key: Bytes, *, table: str = "default", w: Level = "majority", piece_bytes: int | None = None
    ) -> None:
        self.size = 0
        self._key = key_bytes(key)
        self._table = table
        # The log has the pieces before the header, so the level of its write holds for them too. A count is sent along
        # because it may be invalid, which the first piece then shows.
        self._copies = copies_of(w) if copies_of(w) > 0 else MAJORITY
        self._piece_bytes = piece_bytes or limits.PIECE_BYTES
        self._id = 0
        self._first = b""
        self._sent = 0  # pieces
        self._full: list[bytes] = []  # pieces that are not sent yet
        self._rest = bytearray()
        self._is_open = True  # also False during a call, so that an error or an interrupt ends the upload

    def write(self, data: bytes | bytearray | memoryview) -> Steps[None]:
        """Append bytes to the value, and send its full pieces as soon as there are PIECES_AT_ONCE.

        Raises TooLarge above limits.LARGE_VALUE_BYTES_MAX. After any error, the upload has ended.
        """
        self._begin_call()
        try:
            view = memoryview(data).cast("B")
        except (TypeError, ValueError) as error:
            raise InvalidRequest(f"the data must be bytes or a contiguous buffer: {error}") from error
        check_value_size(self.size + len(view))
        self.size += len(view)
        self._first += view[: FIRST_BYTES - len(self._first)]
        while view:
            room = self._piece_bytes - len(self._rest)
            self._rest += view[:room]
            view = view[room:]
            if len(self._rest) == self._piece_bytes:
                self._end_piece()
            if len(self._full) == PIECES_AT_ONCE:
                yield from self._send()
        self._is_open = True

    def finish(self) -> Steps[StoredValue]:
        """Send the remaining bytes, and return the header to store.

        If the value fits into one row, nothing was sent, and the value itself is returned.
        """
        self._begin_call()
        if self._rest:
            self._end_piece()
        if self.size <= self._piece_bytes:
            return b"".join(self._full)
        if self._full:
            yield from self._send()
        return LargeValue(self._id, self.size, self._piece_bytes, self._first)

    def discard(self) -> Steps[None]:
        """Tell the shard to delete the pieces soon, unless a row names them. If this fails, it deletes them later."""
        self._is_open, self._full, self._rest = False, [], bytearray()
        if self._id:
            yield from end_upload(self._key, self._id, self._table)

    def _begin_call(self) -> None:
        if not self._is_open:
            raise InvalidRequest("the upload has ended or failed", advice="write the whole value again")
        self._is_open = False

    def _end_piece(self) -> None:
        self._full.append(bytes(self._rest))
        self._rest = bytearray()

    def _send(self) -> Steps[None]:
        self._id = self._id or (yield NewUploadId())
        pieces = [PutPiece(self._key, self._id, place, one) for place, one in enumerate(self._full, self._sent)]
        self._sent, self._full = self._sent + len(pieces), []
        for result in (yield Together([_request(self._table, one, len(one.value), self._copies) for one in pieces])):
            if isinstance(result, ZkvError):
                raise result.with_effect("none")  # no row names the pieces
            if isinstance(result, BaseException):
                raise result


def end_upload(key: bytes, upload: int, table: str) -> Steps[None]:
    """Tell the shard that an upload has ended, so that it deletes unused pieces. Errors are ignored."""
    with suppress(ZkvError):
        yield _request(table, EndUpload(key, upload), 0, MAJORITY)


def _request(table: str, operation: PutPiece | EndUpload, size: int, copies: int) -> KeyRequest[None]:
    return AtomicRequest(WRITE, table, copies, (operation,), _stored, size + len(operation.key) + OPERATION_BYTES)


def put_operation(key: bytes, value: StoredValue, *, version: int = ANY_VERSION, ttl_ms: int = 0) -> AtomicOperation:
    """Return the operation that stores a value, or the header of a large value. A `ttl_ms` of 0 means no TTL.

    Unless `version` is ANY_VERSION, the row must have that version. 0 requires that there is no row.
    """
    if isinstance(value, LargeValue):
        return PutLarge(key, value, ttl_ms, version)
    if ttl_ms:
        return PutWithTtl(key, value, ttl_ms, version)
    return Put(key, value) if version == ANY_VERSION else PutIf(key, value, version)


def append_operation(prefix: bytes, value: LargeValue) -> AppendLarge:
    """The operation that appends a value that was uploaded under the prefix."""
    return AppendLarge(prefix, encode(replace(value, is_appended=True)))


def _stored(raw: object, reply: ReplyInfo) -> object:
    return None if type(raw) is int else failed(raw)
