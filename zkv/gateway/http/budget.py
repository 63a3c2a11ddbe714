"""Counts the bytes that requests collect for their replies, before these are built."""

from zkv.errors import Overloaded, TooLarge, ZkvError
from zkv.gateway.http import limits

_RETRY_MS = 1_000


class SharedBudget:
    """The bytes of all requests in progress."""

    def __init__(self) -> None:
        self.size = 0


class Budget:
    """The bytes of one request. They count for all requests until `release`."""

    def __init__(self, shared: SharedBudget) -> None:
        self._shared = shared
        self._size = 0

    def add(self, size: int) -> None:
        """Count more bytes."""
        self._size += size
        self._shared.size += size

    def release(self) -> None:
        """Count from zero again."""
        self.add(-self._size)

    def excess(self) -> ZkvError | None:
        """The error if the bytes exceed a limit."""
        if self._size > limits.REPLY_BYTES_MAX:
            what = f"the rows that the request reads have more than {limits.REPLY_BYTES_MAX} bytes"
            return TooLarge(what, advice="read fewer rows in one request")
        if self._size > limits.SMALL_REPLY_BYTES and self._shared.size > limits.REPLIES_IN_PROGRESS_BYTES_MAX:
            return Overloaded("the gateway builds too many large replies at the same time", retry_ms=_RETRY_MS)
        return None
