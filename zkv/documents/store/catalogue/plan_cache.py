"""Caches the plan that has won for each shape of query, which is its fields and operators without the values.

A cached winner is a hint. The next query of that shape begins with it, and switches if it reads much in vain.
"""

from collections.abc import Hashable
from typing import NamedTuple

from zkv.documents.store.layout import limits


class Winner(NamedTuple):
    """The position of the winning plan among the candidates, and the cost that it had wasted when it won."""

    place: int
    waste: int


class RecentPlans:
    """The winners of at most limits.CACHED_PLANS shapes. Only hashes are kept, so a large query needs no more."""

    def __init__(self) -> None:
        self._winners: dict[int, Winner] = {}

    def find(self, shape: Hashable) -> Winner | None:
        """The plan that has won for this shape of query, or None if none is cached."""
        return self._winners.get(hash(shape))

    def learn(self, shape: Hashable, winner: Winner | None) -> None:
        """Cache the winning plan for queries of this shape, or remove it if `winner` is None.

        A full cache drops its oldest decision.
        """
        self._winners.pop(hash(shape), None)
        if winner is not None:
            self._winners[hash(shape)] = winner
            if len(self._winners) > limits.CACHED_PLANS:
                del self._winners[next(iter(self._winners))]
