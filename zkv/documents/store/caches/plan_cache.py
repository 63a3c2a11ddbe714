"""Caches the candidate plans and the winner for each shape of query: its fields and operators without the values.

A cached winner is a hint. The next query of that shape begins with it, and switches if it reads much in vain.
"""

from collections.abc import Hashable
from typing import Any, NamedTuple

from zkv.documents.store.caches.eviction import trim
from zkv.documents.store.layout import limits


class Winner(NamedTuple):
    """The position of the winning plan among the candidates, and the cost that it had wasted when it won."""

    place: int
    waste: int


class RecentPlans:
    """The winners and the candidates of at most limits.CACHED_PLANS shapes each. A full cache drops its oldest entry.

    A winner is kept by a hash, so a large query needs no more. `planning.shapes` defines the entries of `shapes`.
    Threads need no lock, because no entry ever changes.
    """

    def __init__(self) -> None:
        self._winners: dict[int, Winner] = {}
        self.shapes: dict[Hashable, Any] = {}

    def find(self, shape: Hashable) -> Winner | None:
        """The plan that has won for this shape of query, or None if none is cached."""
        return self._winners.get(hash(shape))

    def learn(self, shape: Hashable, winner: Winner | None) -> None:
        """Cache the winning plan for queries of this shape, or remove it if `winner` is None."""
        self._winners.pop(hash(shape), None)
        if winner is not None:
            self._winners[hash(shape)] = winner
            trim(self._winners, limits.CACHED_PLANS)

    def learn_shape(self, shape: Hashable, candidates: object) -> None:
        """Cache the candidates for queries of this shape."""
        self.shapes[shape] = candidates
        trim(self.shapes, limits.CACHED_PLANS)
