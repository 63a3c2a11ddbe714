"""The memory of one kind of a session's state, in the budget of its connection."""

from collections.abc import Callable
from typing import Final

from zkv.gateway.redis.protocol.replies import RedisError

ITEM_BYTES: Final = 256  # the memory of a queued command, a watched key or a subscription, besides its text


class HeldBytes:
    """Counts the state that the error messages call `kind`. `hold`: see Wire."""

    def __init__(self, kind: str, hold: Callable[[int], bool]) -> None:
        self._kind = kind
        self._hold = hold
        self._size = 0

    def add(self, size: int) -> None:
        """Count so many further bytes; negative: no more. Raises RedisError, and counts nothing, if they do not fit."""
        if not self._hold(size):
            raise RedisError(f"ERR zkv: the connection or the gateway has no memory left for its {self._kind}")
        self._size += size

    def release(self) -> None:
        """All state of this kind is gone."""
        size, self._size = self._size, 0
        if size:
            self._hold(-size)
