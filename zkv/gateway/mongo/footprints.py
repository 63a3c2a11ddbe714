"""Measures the memory that a cursor keeps, by following its references.

So each kind of cursor is counted whole: its sort, the collections that it joins, and its compiled query.
"""

import asyncio
from functools import lru_cache
from gc import get_referents
from sys import getsizeof
from types import CodeType, FunctionType, ModuleType
from typing import Final, NamedTuple

from zkv.documents.store.authority import Authority
from zkv.documents.store.catalogue import Catalogue
from zkv.documents.store.recent_entries import RecentEntries
from zkv.documents.store.state import StoreState

SLICE_OBJECTS: Final = 4_000  # between two turns of the event loop
_SMALL_BYTES: Final = 128  # a smaller number or text is counted for each reference to it
_SCALARS: Final = frozenset({bytes, str, int, float})
# What all operations share is not a part of one. Objects of other packages lead to the whole gateway.
_SHARED: Final = (type, ModuleType, CodeType, bool, type(None), StoreState, Catalogue, Authority, RecentEntries)
_PACKAGES: Final = frozenset(
    {"builtins", "collections", "functools", "itertools", "operator", "datetime", "decimal", "re", "bson", "pcre2"}
)
_OWN_MODULES: Final = ("zkv.documents.", "zkv.core.shard.", "zkv.core.client.changefeeds.", "zkv.core.client.scan")


class Footprint(NamedTuple):
    """The bytes of memory, and the number of references that were followed for them."""

    size: int
    references: int


async def footprint(root: object, bytes_max: int) -> Footprint:
    """The memory of an object that does not change meanwhile. The count ends soon after `bytes_max`."""
    waiting, size, references = [root], 0, 0
    seen: set[int] = set()
    turn = SLICE_OBJECTS
    while waiting and size <= bytes_max:
        some = waiting[-SLICE_OBJECTS:]
        del waiting[-SLICE_OBJECTS:]
        size += _visit(some, seen, waiting)
        references += len(some)
        if references > turn:
            turn = references + SLICE_OBJECTS
            await asyncio.sleep(0)
    return Footprint(size, references)


def _visit(objects: list[object], seen: set[int], waiting: list[object]) -> int:
    """The size of those objects that are new. What they refer to is added to `waiting`."""
    total = 0
    for one in objects:
        kind: type = type(one)
        if kind in _SCALARS and (size := getsizeof(one)) < _SMALL_BYTES:
            total += size
        elif _is_counted(kind) and id(one) not in seen:
            seen.add(id(one))
            total += getsizeof(one)
            waiting += _parts(one)
    return total


def _parts(one: object) -> list[object]:
    if isinstance(one, FunctionType):  # without its globals
        return [one.__closure__, one.__defaults__, one.__kwdefaults__]
    if isinstance(one, dict):  # the collector leaves out keys that are texts
        return [*one, *one.values()]
    return get_referents(one)


@lru_cache(maxsize=1_000)
def _is_counted(kind: type) -> bool:
    module = kind.__module__
    return not issubclass(kind, _SHARED) and (module.partition(".")[0] in _PACKAGES or module.startswith(_OWN_MODULES))
