"""Measures the memory that an open cursor keeps, by following its references.

This works for every kind of cursor, and includes its sort, its joined collections and its compiled query.
"""

import asyncio
from functools import lru_cache
from gc import get_referents
from sys import getsizeof
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import ChangeBatch
from zkv.core.client.scan import ScanPage
from zkv.documents.meter import Hold, held_bytes
from zkv.documents.store.caches.recent_documents import RecentEntries
from zkv.documents.store.catalogue.access_rights import Authority
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

_SLICE_OBJECTS: Final = 4_000  # objects that are measured in one time slice
_SMALL_BYTES: Final = 128  # a smaller number or text is counted for each reference to it
_SCALARS: Final = frozenset({bytes, str, int, float})
# Objects that all cursors share are not counted. Nor are those of other packages, which lead to the whole gateway.
_SHARED: Final = (type, ModuleType, CodeType, bool, type(None), StoreState, Catalogue, Authority, RecentEntries)
_PACKAGES: Final = frozenset(
    {"builtins", "collections", "functools", "itertools", "operator", "datetime", "decimal", "re", "bson", "pcre2"}
)
_OWN_MODULES: Final = ("zkv.documents.", "zkv.core.shard.", "zkv.core.client.changefeeds.", "zkv.core.client.scan")


async def footprint(root: object, bytes_max: int) -> tuple[int, int]:
    """Return the bytes of the objects that `root` refers to, and the bytes that Holds among them already count.

    Objects that all cursors share, and those of unrelated packages, are left out. The measurement pauses for other
    tasks, so `root` must not change meanwhile. It stops soon after `bytes_max`.
    """
    waiting, size, visited = [root], 0, 0
    holds: list[Hold] = []
    seen: set[int] = set()
    while waiting and size <= bytes_max:
        some = waiting[-_SLICE_OBJECTS:]
        del waiting[-_SLICE_OBJECTS:]
        size += _visit(some, seen, waiting, holds)
        visited += len(some)
        if visited >= _SLICE_OBJECTS:
            visited = 0
            await asyncio.sleep(0)
    return size, sum([hold.size for hold in holds])


def with_growth[T](steps: Steps[T]) -> Steps[tuple[T, int]]:
    """Run the steps, and return their result with the number of bytes that they have read or computed.

    A cursor grows only by such bytes, so the number tells when to measure it again.
    """
    answer: Any = None
    read, held = 0, held_bytes()
    while True:
        try:
            request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
        except StopIteration as end:
            return end.value, read + max(held_bytes() - held, 0)
        try:
            answer = yield request
            read += _answer_bytes(answer)
        except ZkvError as error:
            answer = error


def _answer_bytes(answer: object) -> int:
    if isinstance(answer, list):
        return sum(map(_answer_bytes, answer))
    if isinstance(answer, bytes):  # a piece of a large document
        return len(answer)
    if isinstance(answer, ScanPage):
        return sum([len(key) + len(value) for key, _, value in answer.rows])
    if isinstance(answer, ChangeBatch):
        return sum([len(change.key) + change.size for change in answer.changes])
    return sum([len(row.value) for row in answer.values() if row is not None]) if isinstance(answer, dict) else 0


def _visit(objects: list[Any], seen: set[int], waiting: list[object], holds: list[Hold]) -> int:
    """Return the size of the objects that were not seen yet, and append their referents to `waiting`."""
    total, others = 0, []
    for one in objects:
        kind: type = type(one)
        if kind in _SCALARS and (size := one.__sizeof__()) < _SMALL_BYTES:
            total += size
        elif _is_counted(kind) and id(one) not in seen:
            seen.add(id(one))
            total += getsizeof(one)
            if kind is FunctionType:  # without its globals
                waiting += one.__closure__, one.__defaults__, one.__kwdefaults__
            elif kind is dict:  # the collector leaves out keys that are texts
                waiting += *one, *one.values()
            elif kind is Hold:
                holds.append(one)
            else:
                others.append(one)
    waiting += get_referents(*others)
    return total


@lru_cache(maxsize=1_000)
def _is_counted(kind: type) -> bool:
    module = kind.__module__
    return not issubclass(kind, _SHARED) and (module.partition(".")[0] in _PACKAGES or module.startswith(_OWN_MODULES))
