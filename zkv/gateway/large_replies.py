"""Lets the large replies of different clients take turns."""

import asyncio
from typing import Final

LARGE_BYTES: Final = 256 * 1024
_PAUSE_S: Final = 0.003  # a request of another client needs several turns of the event loop
_BYTES_PER_S: Final = 500_000_000  # the pause before a very large reply is about as long as its encoding


class LargeReplies:
    """Encoding holds the event loop. Many large replies in one turn would delay all other clients."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def wait_to_encode(self, size: int) -> None:
        """Wait until so many bytes may be encoded. Other clients are served first."""
        must_pause = size > LARGE_BYTES and self._lock.locked()
        async with self._lock:
            await asyncio.sleep(max(_PAUSE_S, size / _BYTES_PER_S) if must_pause else 0)
