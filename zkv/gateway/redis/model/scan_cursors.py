"""The cursors of HSCAN, SSCAN and ZSCAN. They work on any gateway, and stay exact as doubles.

A cursor names the leaf that comes next in the order of members, and the one before it. No item leaves a leaf for an
earlier one while the leaf exists, so the scan misses none. If both are gone, the scan restarts with more leaves in each
reply, so that it also ends on a busy key. The numbers are masked by the generation of the value: a cursor names no leaf
of another value that has replaced it.
"""

from collections.abc import Sequence
from typing import Any, Final

from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.rows import GENERATION_BYTES, LARGE_PAGE_NUMBERS
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits

_NUMBERS: Final = 1 << 23  # two lower numbers fit into a place
_PAIRS: Final = _NUMBERS**2
_MASKED: Final = 2 * _PAIRS  # the places of pairs and of single counted numbers; those of large pages follow
_PLACES: Final = _MASKED + LARGE_PAGE_NUMBERS
_RESTARTS_MAX: Final = 6
_GROWTH: Final = 4  # of the number of leaves in a reply, with each restart


def next_items(value: Collection, cursor: int, count: int) -> tuple[list[Any], int]:
    """Whole leaves with at least `count` items from a cursor on, and the next cursor."""
    items = value.scanned
    mask = int.from_bytes(value.origin.generation[:GENERATION_BYTES], "big") if value.origin else 0
    restarts, place = divmod(max(cursor - 1, 0), _PLACES)
    start, new, is_lost = _resumed(items, _leaves(place, mask, items.next_number)) if cursor else (0, 0, False)
    restarts = min(restarts + is_lost, _RESTARTS_MAX)
    if restarts:
        leaf_bytes = max(limits.PAGE_BYTES, items.root.size // len(items))
        size = min(leaf_bytes * _GROWTH**restarts, limits.PIPELINE_REPLY_BYTES)
        count = max(count, len(items) * size // items.root.size)
    last, _, stop = items.leaf_at(min(new + count, len(items)) - 1)
    page = items.slice(start, stop)
    return page, 0 if stop == len(items) else 1 + restarts * _PLACES + _place(items.leaf_at(stop)[0], last, mask)


def _resumed(items: PagedList[Any], leaves: Sequence[int]) -> tuple[int, int, bool]:
    """Where the next reply begins, from where on its items count, and whether that counts as a restart."""
    for is_earlier, number in enumerate(leaves):
        if (start := items.index_of_leaf(number)) is None:
            continue
        found, _, stop = items.leaf_at(min(start, len(items) - 1))
        return start, stop if is_earlier else start, found != number  # the row can be garbage, which shows its place
    return 0, 0, True


def _place(following: int, last: int, mask: int) -> int:
    if following >= LARGE_PAGE_NUMBERS:
        return _MASKED + following - LARGE_PAGE_NUMBERS
    plain = following * _NUMBERS + last if max(following, last) < _NUMBERS else _PAIRS + following
    return (plain + mask) % _MASKED


def _leaves(place: int, mask: int, next_number: int) -> Sequence[int]:
    """The numbers in a place, the later leaf first; none if this value has never had one of them."""
    if place >= _MASKED:
        return (place - _MASKED + LARGE_PAGE_NUMBERS,)
    plain = (place - mask) % _MASKED
    numbers = divmod(plain, _NUMBERS) if plain < _PAIRS else (plain - _PAIRS,)
    return numbers if max(numbers) < next_number else ()
