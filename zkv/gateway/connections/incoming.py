"""The bytes of a large value on their way from a connection to the cluster."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Final

from zkv import limits
from zkv.budget import Charge
from zkv.client.runners import AsyncAsk, run_async
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE, Upload
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import InvalidRequest

_PART_BYTES: Final = 256 * 1024  # with so many unread bytes, the connection reads no more


class Incoming:
    """A connection adds bytes while `wants_input`, and a command reads them. None is wanted before that begins.

    `on_read`: called when the reader needs further bytes.
    """

    def __init__(self) -> None:
        self.is_complete = False
        self.is_read = False
        self.on_read: Callable[[], None] = lambda: None
        self._is_broken = False
        self._unread = bytearray()
        self._ready = asyncio.Event()

    @property
    def unread_bytes(self) -> int:
        """The memory of the bytes that wait."""
        return len(self._unread)

    @property
    def wants_input(self) -> bool:
        """Whether the reader waits for the client."""
        return self.is_read and not self._ready.is_set()

    def add(self, data: bytes) -> None:
        """The next bytes have arrived."""
        self._unread += data
        if len(self._unread) >= _PART_BYTES:
            self._ready.set()

    def end(self, *, is_complete: bool) -> None:
        """No further bytes arrive."""
        self.is_complete = self.is_complete or is_complete
        self._is_broken = not self.is_complete
        self._ready.set()

    async def parts(self) -> AsyncIterator[bytes]:
        """Iterate over the remaining bytes. Raises InvalidRequest if the client does not send all."""
        self.is_read = True
        while self._unread or not self.is_complete:
            self.on_read()
            await self._ready.wait()
            if self._is_broken:
                raise InvalidRequest("the input has ended amid the value", advice="send the whole request again")
            part, self._unread = bytes(self._unread), bytearray()
            if not self.is_complete:
                self._ready.clear()
            yield part


def transfer_charge() -> Charge:
    """Count the pieces that one large value has in memory while it passes through. Raises Overloaded."""
    charge = Charge()
    charge.require((PIECES_AT_ONCE + 2) * limits.PIECE_BYTES)
    return charge


async def upload_parts(
    ask: AsyncAsk, upload: Upload, parts: AsyncIterator[bytes], timeout_s: float | None = None
) -> StoredValue:
    """Upload the parts, and return what a write must name. Raises ZkvError, which has no effect."""
    charge = transfer_charge()
    try:
        async for part in parts:
            await run_async(ask, upload.write(part), timeout_s)
        return await run_async(ask, upload.finish(), timeout_s)
    except InvalidRequest:  # after other errors, the cluster may not answer; the shard deletes the pieces later
        await run_async(ask, upload.discard(), timeout_s)
        raise
    finally:
        charge.set(0)
