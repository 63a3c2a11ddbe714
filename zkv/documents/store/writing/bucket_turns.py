"""Lets the commits of one process that write locators take turns, because they would meet each other's locks.

A turn only decides when a commit is sent. The wait is short, so a shard that is down does not stop the other buckets.
"""

from collections.abc import Sequence
from typing import Final

from zkv.documents.meter import CURRENT, Meter, can_pause
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import UNTIL_WOKEN, Steps

_PAUSES_MAX: Final = 10


class _Turn:
    def __init__(self, buckets: Sequence[int]) -> None:
        self.buckets = set(buckets)
        self.meter: Meter = CURRENT.get()
        self.has_begun = False


def in_turn[T](state: StoreState, collection: Collection, buckets: Sequence[int], commit: Steps[T]) -> Steps[T]:
    """Run `commit` once no other one uses these buckets. Only a caller on an event loop waits."""
    if state.transaction is not None or not can_pause():
        return (yield from commit)
    name, own = (collection.id,), _Turn(buckets)
    queue: list[_Turn] = state.rows.queues.setdefault(name, [])
    own.has_begun = all(own.buckets.isdisjoint(turn.buckets) for turn in queue if turn.has_begun)
    queue.append(own)
    try:
        for _ in range(_PAUSES_MAX):
            if not own.has_begun:
                yield UNTIL_WOKEN
        own.has_begun = True
        return (yield from commit)
    finally:
        queue.remove(own)
        _begin_next(queue)
        if not queue:
            state.rows.queues.pop(name, None)


def _begin_next(queue: list[_Turn]) -> None:
    used = {bucket for turn in queue if turn.has_begun for bucket in turn.buckets}
    for turn in queue:
        if not turn.has_begun and used.isdisjoint(turn.buckets):
            turn.has_begun = True
            used |= turn.buckets
            turn.meter.wake()
