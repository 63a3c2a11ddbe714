"""The final order of a search: among its best results by score, the closest to the typed text come first."""

from collections.abc import Callable, Iterable
from itertools import islice
from operator import itemgetter
from typing import Final

REORDERED: Final = 100  # the best results by score


def closest_first[T](best: Iterable[T], distance: Callable[[T], int], wanted: int | None = None) -> list[T]:
    """Return the first `wanted` results, or all. `best` has the matches by score, and is read only as far as needed.

    The first REORDERED are sorted by their distance, where 0 is the least. Equal ones, and the rest, keep their order.
    """
    rest = iter(best)
    found: list[tuple[int, T]] = []
    closest = 0
    while closest != wanted and len(found) < REORDERED and (taken := list(islice(rest, 1))):
        found.append((distance(taken[0]), taken[0]))
        closest += found[-1][0] == 0
    found.sort(key=itemgetter(0))
    return [*map(itemgetter(1), found[:wanted]), *islice(rest, None if wanted is None else max(0, wanted - len(found)))]
