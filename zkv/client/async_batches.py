"""Prepares the argument and the result of a long batch in slices, so that other tasks run meanwhile."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from itertools import islice
from typing import Any

from zkv import limits
from zkv.core.client.operations import all_of, key_of, key_twice
from zkv.core.client.request import KeyRequest, LongBatch


def row_slices[K, V](rows: Mapping[K, V]) -> Iterator[Mapping[K, V]]:
    """Copy the rows and return them in slices, at least one.

    An argument that is not a mapping is passed on unchanged, so that the call itself reports the wrong type.
    """
    if not isinstance(rows, Mapping) or len(rows) <= limits.BATCH_OPERATIONS_MAX:
        return iter([rows])
    return map(dict, _slices(zip(list(rows), list(rows.values()), strict=True)))


def key_slices[K](keys: Iterable[K]) -> Iterator[list[K]]:
    """Return the keys in slices, at least one. Raises InvalidRequest.

    A collection is copied at once. An iterator is consumed slice by slice.
    """
    return _slices(keys if isinstance(keys, Iterator) else iter(all_of(keys, "keys")))


def is_short(given: object) -> bool:
    """Whether there are so few rows or keys that a call can prepare them without slices."""
    return isinstance(given, Sized) and len(given) <= limits.BATCH_OPERATIONS_MAX


async def all_keys[K](keys: Iterable[K]) -> list[K]:
    """Return the keys as a list, and let other tasks run between the slices."""
    found: list[K] = []
    for some in key_slices(keys):
        if found:
            await asyncio.sleep(0)
        found += some
    return found


async def merged[T, K, V](convert: Callable[[T], dict[K, V]], slices: Iterator[T]) -> dict[K, V]:
    """Call `convert` for each slice and merge the resulting dicts. Other tasks run between the slices."""
    found = convert(next(slices))
    for some in slices:
        await asyncio.sleep(0)
        found.update(convert(some))
    return found


async def converted[K, T, V](convert: Callable[[list[K], T], dict[K, V]], keys: Iterable[K], results: T) -> dict[K, V]:
    """Compute `convert(keys, results)` for one slice of the keys at a time, and merge the resulting dicts."""
    return await merged(lambda some: convert(some, results), key_slices(keys))


async def joined[T](requests: Iterator[KeyRequest[T]], *, refuses_repetition: bool) -> KeyRequest[T]:
    """Join the requests of all slices into one batch, in which each key occurs once.

    With `refuses_repetition`, a repeated key raises InvalidRequest. Building a slice can also raise TooLarge.
    """
    first = next(requests)
    if (request := next(requests, None)) is None:
        return first
    rows = {key_of(row): row for row in _rows(first)}
    while request is not None:
        count = len(rows) + len(_rows(request))
        rows.update({key_of(row): row for row in _rows(request)})
        if refuses_repetition and len(rows) < count:
            raise key_twice()
        await asyncio.sleep(0)
        request = next(requests, None)
    part_class = first.part_class if isinstance(first, LongBatch) else type(first)
    return LongBatch(part_class, first.kind, first.table, first.level, tuple(rows.values()), first.convert)


def _rows(request: KeyRequest[Any]) -> tuple[object, ...]:
    return request.rows if isinstance(request, LongBatch) else request.items


def _slices[T](items: Iterator[T]) -> Iterator[list[T]]:
    yield list(islice(items, limits.BATCH_OPERATIONS_MAX))
    while some := list(islice(items, limits.BATCH_OPERATIONS_MAX)):
        yield some
