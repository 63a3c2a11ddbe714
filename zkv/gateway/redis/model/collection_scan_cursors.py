"""The cursors of HSCAN, SSCAN and ZSCAN. They work on any gateway, and are small enough to stay exact as doubles.

A cursor has the numbers of two leaves: the next one in the order of members, and the one before it. While a leaf
exists, its items never move to an earlier leaf, so the scan misses none. If both leaves are gone, the scan restarts
with more leaves in each reply, so that it also ends on a busy key. The numbers are masked with the generation of the
value. So after the key is replaced, an old cursor does not name a leaf of the new value.
"""

from collections.abc import Sequence
from typing import Any, Final

from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.rows import GENERATION_BYTES, LARGE_PAGE_NUMBERS
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits

_NUMBERS: Final = 1 << 23  # a cursor can hold two leaf numbers if both are below this
_PAIRS: Final = _NUMBERS**2
_MASKED: Final = 2 * _PAIRS  # the places of pairs and of single counted numbers; those of large pages follow
_PLACES: Final = _MASKED + LARGE_PAGE_NUMBERS
_RESTARTS_MAX: Final = 6
_GROWTH: Final = 4  # of the number of leaves in a reply, with each restart


def next_items(value: Collection, cursor: int, count: int) -> tuple[list[Any], int]:
    """Return the items of whole leaves from a cursor on, and the next cursor, which is 0 at the end.

    There are at least `count` items, unless the collection ends first.
    """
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
    """Find where a scan continues after a cursor with these leaves.

    Returns the index of the reply's first item, the index from which items count as new, and whether this is a restart.
    """
    for is_earlier, number in enumerate(leaves):
        if (start := items.index_of_leaf(number)) is None:
            continue
        found, _, stop = items.leaf_at(min(start, len(items) - 1))
        # A leaf that was cut off can still have its row, whose items show where it was.
        return start, stop if is_earlier else start, found != number
    return 0, 0, True


def _place(following: int, last: int, mask: int) -> int:
    if following >= LARGE_PAGE_NUMBERS:
        return _MASKED + following - LARGE_PAGE_NUMBERS
    plain = following * _NUMBERS + last if max(following, last) < _NUMBERS else _PAIRS + following
    return (plain + mask) % _MASKED


def _leaves(place: int, mask: int, next_number: int) -> Sequence[int]:
    """Decode the one or two leaf numbers in the `place` of a cursor, the later leaf first.

    The result is empty if a number is not below `next_number`. Numbers from LARGE_PAGE_NUMBERS on are not checked.
    """
    if place >= _MASKED:
        return (place - _MASKED + LARGE_PAGE_NUMBERS,)
    plain = (place - mask) % _MASKED
    numbers = divmod(plain, _NUMBERS) if plain < _PAIRS else (plain - _PAIRS,)
    return numbers if max(numbers) < next_number else ()
