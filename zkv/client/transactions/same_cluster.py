"""Checks that a handle and the transaction that it joins belong to one cluster, if they have different clients.

Each client is given by its `ask`. The shard maps name the clusters, so connected clients need no request. The
handle of an app whose table is unknown sends one anyway. That starts the app, and so creates the table for the commit.
"""

import inspect
from collections.abc import Callable, Coroutine
from typing import Any

from zkv.core.client import admin
from zkv.errors import InvalidRequest, ZkvError

AnyAsk = Callable[..., Any]  # of a blocking or an asyncio client


def compare_at_once(own: AnyAsk, other: AnyAsk) -> bool:
    """Raise InvalidRequest if the clusters differ. Returns False if a client must connect or an app start first."""
    if _client_of(own) is _client_of(other):
        return not _must_start(other)
    first, second = _known_cluster(own), _known_cluster(other)
    if first is None or second is None:
        return False
    _require_equal(first, second)
    return True


async def compare(own: AnyAsk, other: AnyAsk) -> None:
    """Let both clients connect, and raise InvalidRequest if their clusters differ."""
    try:
        _require_equal(await _cluster(own), await _cluster(other))
    except ZkvError as error:
        raise error.with_effect("none") from None


def compare_blocking(own: AnyAsk, other: AnyAsk) -> None:
    """Wait for `compare`."""
    _in_own_loop(compare(own, other))


def _in_own_loop[T](work: Coroutine[Any, Any, T]) -> T:
    """Wait for a coroutine. It gets its own thread and event loop, because a client can be one for asyncio."""
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, work).result()


def is_same(one: AnyAsk, other: AnyAsk) -> bool:
    """Whether two clients reach one cluster. If one has not connected yet, this blocks until it has."""
    return _client_of(one) is _client_of(other) or _cluster_of(one) == _cluster_of(other)


def _cluster_of(ask: AnyAsk) -> int:
    known = _known_cluster(ask)
    try:
        return _in_own_loop(_cluster(ask)) if known is None else known
    except ZkvError as error:
        raise error.with_effect("none") from None


def _client_of(ask: AnyAsk) -> object:
    owner = getattr(ask, "__self__", ask)
    return getattr(owner, "client", owner)  # the handles of an app have an AppConnection


def _must_start(ask: AnyAsk) -> bool:
    owner = getattr(ask, "__self__", ask)
    return hasattr(owner, "knows_table") and not owner.knows_table()


def _known_cluster(ask: AnyAsk) -> int | None:
    if _must_start(ask):
        return None
    for io in getattr(_client_of(ask), "_connections", ()):
        if io.map_cache.map is not None:
            return int(io.map_cache.map.cluster)
    return None


async def _cluster(ask: AnyAsk) -> int:
    import asyncio

    if (known := _known_cluster(ask)) is not None:
        return known
    answer = ask(admin.shard_map())
    shard_map = await (answer if inspect.isawaitable(answer) else asyncio.to_thread(answer.result))
    return int(shard_map.cluster)


def _require_equal(own: int, other: int) -> None:
    if own != other:
        what = "the transaction belongs to another cluster than the handle that joins it"
        raise InvalidRequest(what, advice="begin the transaction with the handle's client")
