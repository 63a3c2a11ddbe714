"""How a session stores the results of a prepared part of a large transaction.

Each result is 0 or NO_ROW, so it takes one bit. Results that are all 0 are stored as a single 0.
"""

from collections.abc import Mapping, Sequence
from typing import Final, cast

from zkv.core.shard.commands import Result

_BITS: Final = 60  # of one stored number


def packed_results(results: Sequence[Result]) -> tuple[int, ...]:
    """Return the numbers to store, from the part's first sequence number on."""
    if not any(results):
        return (0,)
    starts = range(0, len(results), _BITS)
    return tuple([sum([1 << bit for bit, one in enumerate(results[at : at + _BITS]) if one]) for at in starts])


def unpacked_results(stored: Mapping[int, Result], first: int, count: int) -> list[Result]:
    """Return the results of a part's `count` operations. `stored` has the numbers by sequence number."""
    return [(cast(int, stored.get(first + place // _BITS, 0)) >> place % _BITS) & 1 for place in range(count)]
