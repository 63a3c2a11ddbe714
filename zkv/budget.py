"""The memory budget of the process. Work whose size a client decides counts here before it keeps memory.

Queries, cursors, transactions, Redis executions, HTTP replies and connections also have limits of their own. Those
bound one kind of work; this budget bounds their sum. Large work leaves a reserve, so that small requests are served.
"""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.errors import Overloaded

_RETRY_MS: Final = 1_000


class Budget:
    """The memory that the work of this process uses now. `PROCESS` is the only instance.

    `size` is the sum of all charges. `cached_bytes` and `copied_bytes` return the sizes of the read cache and of the
    copies of collections, which leave large work less room.
    """

    def __init__(self) -> None:
        self.size = 0
        self.cached_bytes: Callable[[], int] = int
        self.copied_bytes: Callable[[], int] = int

    def left(self, *, is_small: bool = False) -> int:
        """Return how many further bytes fit, which can be negative. Only small work may use the reserve."""
        kept = 0 if is_small else limits.WORK_RESERVE_BYTES + self.cached_bytes() + self.copied_bytes()
        return limits.WORK_BYTES_MAX - kept - self.size


PROCESS: Final = Budget()


class Charge:
    """The bytes that one piece of work counts against the budget, until they are set to 0 or the object is deleted."""

    __slots__ = ("size",)
    process: Final = PROCESS  # not a global, which is gone when the last objects are deleted at exit

    def __init__(self) -> None:
        self.size = 0

    def set(self, size: int) -> None:
        """Change this charge to `size` bytes, and the budget's sum with it, even if the budget has no room."""
        self.process.size += size - self.size
        self.size = size

    def fits(self, size: int) -> bool:
        """Whether the budget has room to change this charge to `size`."""
        return size <= self.size or size - self.size <= self.process.left(is_small=size <= limits.SMALL_WORK_BYTES)

    def require(self, size: int) -> None:
        """Change the charge to `size`.

        If `size` exceeds limits.SMALL_WORK_BYTES and does not fit, this raises Overloaded and keeps the old charge.
        """
        if size > limits.SMALL_WORK_BYTES and not self.fits(size):
            raise no_memory()
        self.set(size)

    def __del__(self) -> None:
        self.process.size -= self.size


def no_memory() -> Overloaded:
    """Return the Overloaded error for work that does not fit into the memory budget."""
    return Overloaded("the gateway has no memory for a further large request now", retry_ms=_RETRY_MS)
