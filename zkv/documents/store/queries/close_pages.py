"""Reads the pages of a search whose best matches are reordered: see `reading.close_matches`.

The first page fixes the *edge*, which is the position of the last reordered match. The matches up to the edge come in
the order of their distances, and the others follow. So the place of a document depends on no other one, and writes
between two pages neither repeat nor hide it.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from math import inf
from operator import itemgetter

from zkv.documents.search.order import REORDERED
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.page_starts import Position
from zkv.documents.store.queries.page_tokens import Head
from zkv.documents.store.reading.close_matches import distances, reordering
from zkv.documents.store.reading.query_execution import Matches

Read = Callable[[Position | None, int], Steps[tuple[Matches, Sequence[Stored]]]]  # so many matches after a position
Found = tuple[Matches, Sequence[Stored], Head | None]  # up to `size` + 1 matches, and the head for a page of `size`


def first_page(read: Read, size: int) -> Steps[Found]:
    """Read the first page."""
    matches, best = yield from read(None, max(REORDERED, size + 1))
    inside = min(len(best), REORDERED)
    chosen = _closest(matches, best, inside, (-1, 0), size)
    edge = matches.query.position_of(best[inside - 1].document) if len(chosen) > size else {}
    return _found(matches, chosen, size, edge)


def later_page(read: Read, size: int, position: Position, head: Head) -> Steps[Found]:
    """Read the page after a position within the head. It needs one read, unless the head has grown."""
    chosen: list[tuple[float, Stored]] = []
    after, limit = None, REORDERED + size + 1
    while True:
        matches, best = yield from read(after, limit)
        inside, passed = _count_to(matches, best, head.edge), _count_to(matches, best, position)
        chosen += _closest(matches, best, inside, (head.distance, passed), size)
        chosen = sorted(chosen, key=itemgetter(0))[: size + 1]
        if len(best) < limit or (inside < limit and len(chosen) > size):
            return _found(matches, chosen, size, head.edge)
        after = matches.query.position_of(best[-1].document)


def _closest(
    matches: Matches, best: Sequence[Stored], inside: int, least: tuple[int, int], size: int
) -> list[tuple[float, Stored]]:
    """Return the first matches and their distances, from the `least` distance and place on. The head has `inside`."""
    search = reordering(matches.query)
    head = [0] * inside if search is None else distances(search, best, inside)
    found: list[float] = [*head, *[inf] * (len(best) - inside)]
    order = sorted([one for one in zip(found, range(len(best)), strict=True) if one >= least])
    return [(distance, best[place]) for distance, place in order[: size + 1]]


def _count_to(matches: Matches, best: Sequence[Stored], position: Position) -> int:
    return bisect_right(best, matches.query.key_at(position), key=lambda one: next(iter(matches.sort_keys([one]))))


def _found(matches: Matches, chosen: Sequence[tuple[float, Stored]], size: int, edge: Position) -> Found:
    last = chosen[size - 1][0] if len(chosen) > size else inf
    return matches, [stored for _, stored in chosen], None if last == inf else Head(int(last), edge)
