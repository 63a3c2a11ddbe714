"""Remembers the reads at which the transactions of a client have had conflicts recently (rule 74).

A first attempt would probably fail there again, and waste its requests. So it reserves the row when it reads it. A hot
read is known by its place, such as "the first document that this function reads in `accounts`". So one conflict is
enough to learn about all accounts, and the rows that the function reads elsewhere stay free.

That guess can be wrong: most calls may only read the row, or the function may wait for its own write outside the
transaction. So a kind of transaction stops using its hot reads for a while if they hold rows in vain. An attempt is in
vain if it has a conflict, or does not write the rows that it has reserved for a write.
"""

from collections.abc import Callable, Container, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial, update_wrapper
from typing import Final

_HOT_S: Final = 10.0  # after a conflict; then a first attempt shows whether the read is still hot
_CREDIT_SHARE: Final = 1 / 3  # of the time of useful reservations; so a quarter of all reserved time may be in vain
_CREDIT_S_MAX: Final = 0.25  # less than one write waits for a reservation
_PAUSE_FACTOR: Final = 60  # times the reserved time that was in vain, beyond the credit
_PAUSE_S_MAX: Final = 60.0
_WRAPPERS_MAX: Final = 16
_KINDS_MAX: Final = 64
_PLACES_MAX: Final = 64  # of one table or collection

ReadPlace = tuple[str | bytes, int]  # a table or the id of a collection, and the number of earlier reads in it
HotReads = Mapping[ReadPlace, bool]  # True: the transaction also writes the row


@dataclass(slots=True)
class _Kind:
    reads: Mapping[ReadPlace, tuple[bool, float]] = field(default_factory=dict)  # for a write? until when?
    credit_s: float = _CREDIT_S_MAX  # for how long its first attempts may still hold rows in vain
    paused_until_s: float = 0.0


class HotRows:
    """The hot reads of each kind of transaction. Its dicts are replaced and never changed, as threads share them."""

    def __init__(self) -> None:
        self.by_kind: dict[Hashable, _Kind] = {}

    def note(self, kind: Hashable, contested: HotReads, now_s: float) -> None:
        """Mark these reads as hot for the transactions of this kind."""
        if contested:
            known = self.by_kind.get(kind) or _Kind()
            hot = {place: one for place, one in known.reads.items() if now_s < one[1]}
            known.reads = hot | {place: (to_write, now_s + _HOT_S) for place, to_write in contested.items()}
            self.by_kind = dict([*list(self.by_kind.items())[-_KINDS_MAX:], (kind, known)])

    def count(self, kind: Hashable, held_s: float, now_s: float, *, was_useful: bool) -> None:
        """Count a first attempt that has held its hot reads for `held_s`.

        That was useful if the attempt had no conflict, and has written all rows that it had reserved for a write.
        """
        known = self.by_kind.get(kind)
        if known is None:
            return
        credit_s = known.credit_s + (held_s * _CREDIT_SHARE if was_useful else -held_s)
        known.credit_s = min(max(credit_s, 0.0), _CREDIT_S_MAX)
        if credit_s < 0:
            until_s = max(known.paused_until_s, now_s) - credit_s * _PAUSE_FACTOR
            known.paused_until_s = min(until_s, now_s + _PAUSE_S_MAX)

    def of(self, kind: Hashable, now_s: float) -> HotReads:
        """Return the reads that a transaction of this kind should reserve."""
        known = self.by_kind.get(kind)
        if known is None or now_s < known.paused_until_s:
            return {}
        return {place: to_write for place, (to_write, until_s) in known.reads.items() if now_s < until_s}


class ReadPlaces:
    """Numbers the rows that one attempt reads, and knows which of these reads are `hot`."""

    def __init__(self, hot: HotReads) -> None:
        self.hot = hot
        self._counts: dict[str | bytes, int] = {}
        self._places: dict[Hashable, ReadPlace] = {}

    def add(self, group: str | bytes, row: Hashable) -> bool | None:
        """Note the first read of a row. Return whether to reserve it for a write, or None if the read is not hot."""
        number = self._counts.get(group, 0)
        if number >= _PLACES_MAX:
            return None
        self._counts[group] = number + 1
        self._places[row] = group, number
        return self.hot.get((group, number))

    def of(self, rows: Iterable[Hashable], written: Container[Hashable]) -> HotReads:
        """Return the reads of these rows."""
        return {self._places[row]: row in written for row in rows if row in self._places}


def kind_of_function(function: object) -> Hashable:
    """Return what all calls of one transaction's function have in common: its code, or the class of a callable."""
    for _ in range(_WRAPPERS_MAX):
        inner = getattr(function, "__wrapped__", function.func if isinstance(function, partial) else None)
        if inner is None:
            break
        function = inner
    return getattr(function, "__code__", type(function).__qualname__)


def of_kind[T, R](run: Callable[[T], R], function: Callable[..., object]) -> Callable[[T], R]:
    """Return `run`, which calls the user's `function`, as a transaction's function of the same kind as that one."""
    return update_wrapper(partial(run), function, assigned=(), updated=())
