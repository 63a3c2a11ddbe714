"""Aggregates over time. With them, the simple checkers need only one pass over a history."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from operator import itemgetter


class Timeline[T]:
    """Hands out facts in the order of the times from which they hold. Each fact is returned once."""

    def __init__(self, facts: Iterable[tuple[int, T]]) -> None:
        self._left = sorted(facts, key=itemgetter(0), reverse=True)

    def before(self, time_ns: int) -> Iterator[T]:
        """Yield the facts from before this time that were not yet returned. Successive calls need increasing times."""
        while self._left and self._left[-1][0] < time_ns:
            yield self._left.pop()[1]

    def rest(self) -> list[T]:
        """Facts that were not yet returned."""
        return [fact for _, fact in reversed(self._left)]


class Running[T]:
    """The running sum or maximum of values that each have a time. It can be queried for any time."""

    def __init__(self, facts: Iterable[tuple[int, T]], combine: Callable[[T, T], T], initial: T) -> None:
        in_order = sorted(facts, key=itemgetter(0))
        self._times = [time_ns for time_ns, _ in in_order]
        self._combined = list(accumulate((fact for _, fact in in_order), combine, initial=initial))

    def before(self, time_ns: int) -> T:
        """Return the sum or maximum of the values from before this time."""
        return self._combined[bisect_left(self._times, time_ns)]
