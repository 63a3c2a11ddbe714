"""Makes a failing case smaller."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def fewest(items: list[T], still_fails: Callable[[list[T]], object], seconds: float) -> list[T]:
    """Leave out ever smaller runs of items while the case still fails, for at most so long."""
    deadline = time.monotonic() + seconds
    size = max(len(items) // 2, 1)
    while size:
        start = 0
        while start < len(items) and time.monotonic() < deadline:
            fewer = items[:start] + items[start + size :]
            items, start = (fewer, start) if still_fails(fewer) else (items, start + size)
        size //= 2
    return items
