"""Caches the candidate plans and the winner for each shape of query: its fields and operators without the values.

A cached winner is a hint. The next query of that shape begins with it, and switches if it reads much in vain.
"""

from collections import OrderedDict
from collections.abc import Hashable
from contextlib import suppress
from typing import Any, NamedTuple

from zkv.documents.store.layout import limits


class Winner(NamedTuple):
    """The position of the winning plan among the candidates, and the cost that it had wasted when it won."""

    place: int
    waste: int


class RecentPlans:
    """The winners and the candidates of at most limits.CACHED_PLANS shapes each. A full cache drops its oldest entry.

    A winner is kept by a hash, so a large query needs no more. `planning.shapes` defines the entries of `shapes`.
    Threads need no lock: no entry ever changes, and each use of a dict is a single call.
    """

    def __init__(self) -> None:
        self._winners: OrderedDict[int, Winner] = OrderedDict()
        self.shapes: OrderedDict[Hashable, Any] = OrderedDict()

    def find(self, shape: Hashable) -> Winner | None:
        """The plan that has won for this shape of query, or None if none is cached."""
        return self._winners.get(hash(shape))

    def learn(self, shape: Hashable, winner: Winner | None) -> None:
        """Cache the winning plan for queries of this shape, or remove it if `winner` is None."""
        self._winners.pop(hash(shape), None)
        if winner is not None:
            _keep(self._winners, hash(shape), winner)

    def learn_shape(self, shape: Hashable, candidates: object) -> None:
        """Cache the candidates for queries of this shape."""
        _keep(self.shapes, shape, candidates)


def _keep(cache: OrderedDict[Any, Any], key: Hashable, value: object) -> None:
    cache[key] = value
    if len(cache) > limits.CACHED_PLANS:
        with suppress(KeyError):  # other threads have emptied it
            cache.popitem(last=False)
