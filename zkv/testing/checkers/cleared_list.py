"""Checks one list to which clients append unique elements while others clear it, as a flush or a drop does."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from zkv.errors import Effect
from zkv.testing.checkers.history import ENDLESS_NS

_BEGAN = attrgetter("began_ns")


@dataclass(slots=True)
class Span:
    """An operation that takes effect between its two times, or never. `elements` are what it appends or has read."""

    began_ns: int
    ended_ns: int = ENDLESS_NS
    effect: Effect = "unknown"
    elements: tuple[str, ...] = ()


def violations(appends: Sequence[Span], clears: Sequence[Span], reads: Sequence[Span]) -> Iterator[str]:
    """Describe each violation in the history of the list: elements lost, doubled, reordered or read after a clear.

    `appends` must be in the order of their starts. `reads` are the reads that got a reply.
    """
    append_of = {element: append for append in appends for element in append.elements}
    before: dict[str, str] = {}  # the element before each one; "": it is the first
    for read in reads:
        for earlier, element in pairwise(("", *read.elements)):
            if before.setdefault(element, earlier) != earlier:
                yield f"{element} was read after {before[element] or 'nothing'} and after {earlier or 'nothing'}"
        if len(set(read.elements)) < len(read.elements):
            yield f"doubled: a read returned {list(read.elements)}"
        yield from _returned(read, append_of, clears)
        yield from _lost(read, appends, clears)


def _returned(read: Span, append_of: dict[str, Span], clears: Sequence[Span]) -> Iterator[str]:
    done = [clear.began_ns for clear in clears if clear.effect == "done" and clear.ended_ns < read.began_ns]
    cleared_ns = max(done, default=0)
    elements = set(read.elements)
    for element in read.elements:
        append = append_of.get(element)
        if append is None or append.effect == "none":
            yield f"a read returned {element}, which was not appended"
        elif not elements.issuperset(append.elements):
            yield f"torn: a read has only some of {list(append.elements)}"
        elif append.effect == "done" and append.ended_ns < cleared_ns:
            yield f"a read returned {element} after the list was cleared"


def _lost(read: Span, appends: Sequence[Span], clears: Sequence[Span]) -> Iterator[str]:
    possible = [clear.ended_ns for clear in clears if clear.effect != "none" and clear.began_ns < read.ended_ns]
    first, last = (bisect_right(appends, time_ns, key=_BEGAN) for time_ns in (max(possible, default=0), read.began_ns))
    elements = set(read.elements)
    for append in appends[first:last]:
        if append.effect == "done" and append.ended_ns < read.began_ns and append.elements[0] not in elements:
            yield f"lost: a read lacks {append.elements[0]}, which was acknowledged before and not cleared"
