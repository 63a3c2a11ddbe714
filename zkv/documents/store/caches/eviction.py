"""Bounds the caches of a store, which the threads of a client share without a lock."""

from itertools import islice
from typing import Any


def oldest[K](cache: dict[K, Any]) -> list[K]:
    """Return a list of the oldest key. It is empty if the cache is, or if another thread is changing the cache."""
    try:
        return list(islice(cache, 1))
    except RuntimeError:
        return []


def trim[K](cache: dict[K, Any], most: int) -> None:
    """Drop the oldest entries beyond the number `most`."""
    while len(cache) > most:
        for key in oldest(cache):
            cache.pop(key, None)
