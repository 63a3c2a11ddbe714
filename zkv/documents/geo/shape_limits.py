"""Estimates the time and memory that the library S2 needs for a shape, so that a costly one is refused first.

S2 holds the GIL, so no other client is served while it works. It divides the sphere into cells about as large as the
edges in them, and compares all edges of a cell with each other. The border of a country has few edges in each cell. A
star or a comb has most of its edges in a few cells, which this module calls crowds.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from math import cos, dist, frexp, radians, sin
from typing import Final

from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.geo.points import Point
from zkv.documents.meter import CURRENT, Hold, each

Rings = Sequence[Sequence[Point]]
_Vector = tuple[float, ...]
Crowds = dict[int, dict[_Vector, int]]  # by level and cube, the edges of that level, where they are many

_FEW_EDGES: Final = 32  # of one level in one cube
_SHORTEST: Final = 2.0**-30  # about the smallest cell of S2
_VERTEX_BYTES: Final = 100  # in S2
_PART_BYTES: Final = 1_000


def too_complex(what: str) -> DocumentError:
    """Return the error for a shape above a limit.

    It is not an InvalidGeometry, because that would silently make a document not match.
    """
    return DocumentError(f"{what}; simplify the shape, or divide it")


def crowds_of(rings: Rings) -> Crowds:
    """Count the rings' edges by level and cube, and return only the counts above `_FEW_EDGES`.

    The level of an edge is its length as a power of two. Its cube is the region of space that has its midpoint.
    """
    crowds: Crowds = {}
    counts = Counter((level, _cube(middle, level)) for level, middle in _edges(rings))
    for (level, cube), count in each(counts.items()):
        if count > _FEW_EDGES:
            crowds.setdefault(level, {})[cube] = count
    return crowds


def has_too_many_pairs(crowds: Crowds, rings: Rings) -> bool:
    """Return whether S2 would compare too many edges of the rings with those of the crowds."""
    pairs = 0
    for own, middle in _edges(rings) if crowds else ():
        pairs += sum([cubes.get(_cube(middle, level), 0) for level, cubes in crowds.items() if level >= own])
        if pairs > limits.EDGE_PAIRS_MAX:
            return True
    return False


def _edges(rings: Rings) -> Iterator[tuple[int, _Vector]]:
    """Yield the level and the midpoint in 3D of each edge. The edge is shorter than 2 ** level."""
    for ring in each(rings):
        start: _Vector | None = None
        for end in _vectors(each(ring)):
            if start is not None and start != end:
                middle = (start[0] + end[0]) / 2, (start[1] + end[1]) / 2, (start[2] + end[2]) / 2
                yield frexp(max(dist(start, end), _SHORTEST))[1], middle
            start = end


def _vectors(points: Iterable[Point]) -> Iterator[_Vector]:
    for x, y in points:
        longitude, latitude = radians(x), radians(y)
        yield cos(longitude) * cos(latitude), sin(longitude) * cos(latitude), sin(latitude)


def _cube(middle: _Vector, level: int) -> _Vector:
    side = 2.0**level
    return middle[0] // side, middle[1] // side, middle[2] // side


class QueryVertices:
    """Charges the vertices of a shape in a filter to the running operation, for as long as this object exists."""

    def __init__(self, count: int) -> None:
        meter = CURRENT.get()
        self._sum = meter.vertices = meter.vertices or [0]  # not the meter itself, which refers to the filter
        self._count = 0
        if self._sum[0] + count > limits.QUERY_VERTICES_MAX:
            what = f"the shapes of the query have more than {limits.QUERY_VERTICES_MAX} vertices (QUERY_VERTICES_MAX)"
            raise DocumentError(f"{what}; simplify them, or send several queries")
        self._hold = Hold(_PART_BYTES + count * _VERTEX_BYTES)
        self._count = count
        self._sum[0] += count

    def __del__(self) -> None:
        self._sum[0] -= self._count
