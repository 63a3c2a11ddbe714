"""The plans that have won lately, by the shapes of their queries.

A winner here is a hint. The next query of the shape begins with it, and leaves it if it reads much in vain.
"""

from collections.abc import Hashable
from typing import NamedTuple

from zkv.documents.store.layout import limits


class Winner(NamedTuple):
    """The `place` of a plan among the candidates, and what it read in vain when it won."""

    place: int
    waste: int


class RecentPlans:
    """The winners of at most limits.CACHED_PLANS shapes. Only hashes are kept, so a large query needs no more."""

    def __init__(self) -> None:
        self._winners: dict[int, Winner] = {}

    def find(self, shape: Hashable) -> Winner | None:
        """The winner; None: unknown."""
        return self._winners.get(hash(shape))

    def learn(self, shape: Hashable, winner: Winner | None) -> None:
        """Keep or forget a winner. The shape that was decided longest ago makes room."""
        self._winners.pop(hash(shape), None)
        if winner is not None:
            self._winners[hash(shape)] = winner
            if len(self._winners) > limits.CACHED_PLANS:
                del self._winners[next(iter(self._winners))]
