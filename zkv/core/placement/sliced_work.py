"""Computations over all shards, spread over several turns so that none is long.

Such a computation is a generator that yields how many shards it has examined. In a small cluster, it ends within the
turn in which it begins. In a large one, the map may change meanwhile, so the result is checked before it is used.
"""

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import TypeAlias, TypeVar

from zkv import limits

R = TypeVar("R")

Steps: TypeAlias = Generator[int, None, R]


def in_slices[T, R](items: Sequence[T], compute: Callable[[Sequence[T]], Iterable[R]]) -> Steps[list[R]]:
    """Call `compute` on slices of SHARDS_PER_TURN items, yield after each, and return all results in one list."""
    found: list[R] = []
    for first in range(0, len(items), limits.SHARDS_PER_TURN):
        part = items[first : first + limits.SHARDS_PER_TURN]
        found += compute(part)
        yield len(part)
    return found


def at_once[R](steps: Steps[R]) -> R:
    """Run all steps, and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: R = end.value
            return result


class SlicedWork[R]:
    """Runs one computation, a limited number of shards in each turn. `steps` is None while there is none."""

    def __init__(self) -> None:
        self.steps: Steps[R] | None = None

    def advance(self) -> R | None:
        """Run the computation for about SHARDS_PER_TURN shards. Return its result if it ends, and else None."""
        examined = 0
        try:
            while self.steps is not None and examined < limits.SHARDS_PER_TURN:
                examined += next(self.steps)
        except StopIteration as end:
            self.steps = None
            result: R = end.value
            return result
        return None
