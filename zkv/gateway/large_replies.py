"""Spaces out the encoding of large replies, so that other clients are served in between."""

import asyncio
from typing import Final

LARGE_BYTES: Final = 256 * 1024
_PAUSE_S: Final = 0.003  # a request of another client needs several passes of the event loop
_BYTES_PER_S: Final = 500_000_000  # the pause before a very large reply is about as long as its encoding


class LargeReplies:
    """A queue in which tasks wait before they encode a reply.

    Encoding blocks the event loop. Many large replies in direct succession would therefore delay all other clients.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait_to_encode(self, size: int) -> None:
        """Wait until the caller may encode `size` bytes.

        A large reply pauses first if another reply is in the queue.
        """
        must_pause = size > LARGE_BYTES and self._lock.locked()
        async with self._lock:
            await asyncio.sleep(max(_PAUSE_S, size / _BYTES_PER_S) if must_pause else 0)
