"""Limits the memory of HTTP responses, by counting the rows that requests collect before they are encoded."""

from zkv.budget import PROCESS, Charge, no_memory
from zkv.core.shares import overflow_left
from zkv.errors import TooLarge, ZkvError
from zkv.gateway.http import limits
from zkv.gateway.large_replies import LARGE_BYTES, LargeReplies


class SharedBudget:
    """What the budgets of all requests share: the sum of their bytes, and the queue for encoding large replies."""

    def __init__(self) -> None:
        self.charge = Charge()
        self.by_holder: dict[str, int] = {}  # by user, or without a login by host
        self.large_replies = LargeReplies()


class Budget:
    """Counts the response bytes of one request. They also count in the shared budget until `release`."""

    def __init__(self, shared: SharedBudget, holder: str = "") -> None:
        self._holder = holder
        self._shared = shared
        self._size = 0
        self._unpaused_bytes = 0  # the bytes encoded since other clients were last served

    def add(self, size: int) -> None:
        """Count `size` more bytes for this request and in the shared budget. Only `excess` checks the limits."""
        self._size += size
        if own := self._shared.by_holder.pop(self._holder, 0) + size:
            self._shared.by_holder[self._holder] = own
        self._shared.charge.set(self._shared.charge.size + size)

    async def before_work(self, size: int) -> None:
        """Call this before encoding `size` bytes. After each LARGE_BYTES of such work, it lets other clients run."""
        self._unpaused_bytes += size
        if self._unpaused_bytes > LARGE_BYTES:
            self._unpaused_bytes = 0
            await self._shared.large_replies.wait_to_encode(size)

    def release(self) -> None:
        """Reset this request's count to zero, and give its bytes back to the shared budget."""
        self.add(-self._size)

    def excess(self) -> ZkvError | None:
        """Return TooLarge if this request exceeds its limit, Overloaded if shared memory is short, and else None.

        Shared memory is short if the holder exceeds its share, or the process its limit. A request with at most
        SMALL_REPLY_BYTES is not refused for that.
        """
        if self._size > limits.REPLY_BYTES_MAX:
            what = f"the rows that the request reads have more than {limits.REPLY_BYTES_MAX} bytes"
            return TooLarge(what, advice="read fewer rows in one request")
        if self._size <= limits.SMALL_REPLY_BYTES:
            return None
        own, total = self._shared.by_holder[self._holder], self._shared.charge.size
        is_full = overflow_left(own, total, limits.REPLIES_IN_PROGRESS_BYTES_MAX) < 0 or PROCESS.left() < 0
        return no_memory() if is_full else None
