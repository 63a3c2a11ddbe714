"""Checks that a cluster without faults sends large writes and reads about once."""

from random import Random
from typing import Final, NamedTuple

_ROWS, _ROW_BYTES = 16, 256 * 1024
_FACTOR_MAX: Final = 1.3
_FOLLOWERS: Final = 2


class Traffic(NamedTuple):
    """The bytes that the links have carried so far."""

    from_the_client: int
    to_the_client: int
    between_the_nodes: int


def bulk_rows(rng: Random) -> dict[bytes, bytes]:
    """Return 4 MiB of rows that cannot be compressed."""
    return {b"bulk%d" % number: rng.randbytes(_ROW_BYTES) for number in range(_ROWS)}


def excess_traffic(before: Traffic, after: Traffic) -> list[str]:
    """Describe each way on which one write and one read of `bulk_rows`, with three replicas, have cost too much."""
    size = _ROWS * _ROW_BYTES
    ways = zip(Traffic._fields, before, after, Traffic(size, size, _FOLLOWERS * size), strict=True)
    return [
        f"without a fault, {last - first:,} bytes were sent {way.replace('_', ' ')} instead of {needed:,}"
        for way, first, last, needed in ways
        if last - first > _FACTOR_MAX * needed
    ]
