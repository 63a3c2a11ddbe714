"""Counts one part of a session's state in the memory budget of its connection."""

from collections.abc import Callable
from typing import Final

from zkv.gateway.redis.protocol.replies import RedisError

ITEM_BYTES: Final = 256  # the memory of a queued command, a watched key or a subscription, besides its text


class HeldBytes:
    """The bytes that one part of the state holds. Error messages call that part `kind`. For `hold`, see Wire."""

    def __init__(self, kind: str, hold: Callable[[int], bool]) -> None:
        self._kind = kind
        self._hold = hold
        self._size = 0

    def add(self, size: int) -> None:
        """Count further bytes, or release them if `size` is negative. Raises RedisError if they do not fit."""
        if not self._hold(size):
            raise RedisError(f"ERR zkv: the connection or the gateway has no memory left for its {self._kind}")
        self._size += size

    def release(self) -> None:
        """Release all bytes of this part."""
        size, self._size = self._size, 0
        if size:
            self._hold(-size)
