"""Which `new_forms` a client may store. Its shard map says so, and broadcasts keep that current."""

from collections.abc import Callable
from typing import Any


def known_finished(ask: Callable[..., Any]) -> int | None:
    """Return the finished protocol as the client of `ask` knows it, or None before its first map. Nothing is sent."""
    owner = getattr(ask, "__self__", ask)
    client = getattr(owner, "client", owner)  # the handles of an app have an AppConnection
    maps = [io.map_cache.map for io in getattr(client, "_connections", ())]
    return max((one.finished for one in maps if one is not None), default=None)
