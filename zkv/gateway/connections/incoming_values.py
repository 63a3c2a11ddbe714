"""The bytes of a large value on their way from a connection to the cluster."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Final

from zkv import limits
from zkv.budget import Charge
from zkv.client.runners import AsyncAsk, run_async, start
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE, Upload
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import InvalidRequest, ZkvError

_PART_BYTES: Final = 256 * 1024  # with so many unread bytes, the connection reads no more


class Incoming:
    """A small buffer through which a large value streams from a connection to a command.

    The connection calls `add` while `wants_input` is true, and the command iterates over `parts`. No input is wanted
    until the command begins to read. `on_read` is called whenever the command needs further bytes.
    """

    def __init__(self) -> None:
        self.is_complete = False
        self.is_read = False
        self.on_read: Callable[[], None] = lambda: None
        self._error: ZkvError | None = None
        self._unread = bytearray()
        self._ready = asyncio.Event()

    @property
    def unread_bytes(self) -> int:
        """The number of buffered bytes that the command has not taken yet."""
        return len(self._unread)

    @property
    def wants_input(self) -> bool:
        """Whether the command has begun to read and needs more bytes, so that the connection should `add` some."""
        return self.is_read and not self._ready.is_set()

    def add(self, data: bytes) -> None:
        """Buffer bytes from the client, and wake the reading command once a whole part has accumulated."""
        self._unread += data
        if len(self._unread) >= _PART_BYTES:
            self._ready.set()

    def end(self, *, is_complete: bool, error: ZkvError | None = None) -> None:
        """Mark the end of the input. An incomplete value makes `parts` raise `error`, or else InvalidRequest."""
        self.is_complete = self.is_complete or is_complete
        if not self.is_complete:
            cut = InvalidRequest("the input has ended amid the value", advice="send the whole request again")
            self._error = self._error or error or cut
        self._ready.set()

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the bytes of the value in parts, as they arrive.

        If the value ends incomplete, raise the error that `end` was given, or else InvalidRequest.
        """
        self.is_read = True
        while self._unread or not self.is_complete:
            self.on_read()
            await self._ready.wait()
            if self._error is not None:
                raise self._error
            part, self._unread = bytes(self._unread), bytearray()
            if not self.is_complete:
                self._ready.clear()
            yield part


def transfer_charge(*, is_forced: bool = False) -> Charge:
    """Reserve memory for the pieces that one large value has in the gateway while it passes through.

    Raises Overloaded if the memory budget has no room, unless `is_forced`.
    """
    charge = Charge()
    (charge.set if is_forced else charge.require)((PIECES_AT_ONCE + 2) * limits.PIECE_BYTES)
    return charge


async def upload_parts(
    ask: AsyncAsk, upload: Upload, parts: AsyncIterator[bytes], timeout_s: float | None = None
) -> StoredValue:
    """Upload the parts of a value, and return the stored form that a put then writes under the key.

    After a ZkvError, no row has changed, and the uploaded pieces are discarded.
    """
    charge = transfer_charge()
    try:
        async for part in parts:
            await run_async(ask, upload.write(part), timeout_s)
        return await run_async(ask, upload.finish(), timeout_s)
    except ZkvError, asyncio.CancelledError:
        discard_later(ask, upload, timeout_s)
        raise
    finally:
        charge.set(0)


def discard_later(ask: AsyncAsk, upload: Upload, timeout_s: float | None = None) -> None:
    """Delete the pieces of an abandoned upload in the background, since the cluster may not answer."""
    start(run_async(ask, upload.discard(), timeout_s))
