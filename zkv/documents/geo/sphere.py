"""Lines and polygons with geodesic edges, by the library S2. MongoDB uses it too. Points alone do not need it."""

from collections.abc import Sequence
from functools import cache, cached_property
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo.points import InvalidGeometry, Point, angle
from zkv.documents.meter import each, tick

_SAME_RADIANS = 1e-9  # points within 6 mm intersect, about as those in one of S2's smallest cells


@cache
def _s2() -> Any:
    try:
        import s2geometry
    except ImportError:
        what = "lines and polygons on the sphere need the package s2geometry: pip install 'zkv[geo]'"
        raise DocumentError(what, Code.NotImplemented) from None
    return s2geometry


def _vertex(point: Point) -> Any:
    return _s2().S2LatLng.FromDegrees(point[1], point[0]).ToPoint()


def _without_repetitions(points: Sequence[Point]) -> list[Point]:
    return [point for place, point in enumerate(each(points)) if not place or point != points[place - 1]]


class Spot:
    """A point on the sphere."""

    def __init__(self, point: Point) -> None:
        self.point = point

    @cached_property
    def cell(self) -> Any:
        """S2's smallest cell around the point. With it, a point on an edge counts as on the shape."""
        return _s2().S2Cell(_vertex(self.point))

    def distance(self, point: Point) -> float:
        """Return the distance in radians."""
        return angle(self.point, point)


class Line:
    """A line through points. Raises InvalidGeometry."""

    def __init__(self, points: Sequence[Point]) -> None:
        self.points = _without_repetitions(points)
        if len(self.points) < 2:
            raise InvalidGeometry("GeoJSON LineString must have at least 2 vertices")
        self.region = _s2().S2Polyline()
        self.region.InitFromS2Points([_vertex(point) for point in each(self.points)])
        if not self.region.IsValid():
            raise InvalidGeometry("GeoJSON LineString is not valid: adjacent vertices are equal or opposite")

    def distance(self, point: Point) -> float:
        """Return the distance of the nearest point in radians."""
        vertex = _vertex(point)
        return float(_s2().S1Angle(vertex, self.region.Project(vertex)[0]).radians())


class Polygon:
    """The smaller area within the first ring, without the other rings. Raises InvalidGeometry.

    `is_directed`: the area is that to the left of the only ring, so it can be larger than a hemisphere.
    """

    def __init__(self, rings: Sequence[Sequence[Point]], *, is_directed: bool = False) -> None:
        if not rings:
            raise InvalidGeometry("Polygon has no loops.")
        if is_directed and len(rings) > 1:
            raise InvalidGeometry("Only one simple loop is allowed in a big polygon")
        loops = [_loop(ring) for ring in each(rings)]
        self.points = rings[0]
        self.is_large = is_directed and not loops[0].IsNormalized()
        for loop in () if is_directed else each(loops):
            loop.Normalize()
        if not all(loops[0].Contains(hole) for hole in each(loops[1:])):
            raise InvalidGeometry("Secondary loops not contained by first exterior loop: they must be holes")
        self.region = _s2().S2Polygon()
        self.region.InitNested(loops)
        if not self.region.IsValid():
            raise InvalidGeometry("Polygon isn't valid: its loops cross or share an edge")
        if any(self.region.loop(place).depth() > 1 for place in each(range(len(loops)))):
            raise InvalidGeometry("Polygon interior loops cannot be nested")

    def distance(self, point: Point) -> float:
        """Return the distance of the nearest point in radians; 0 inside."""
        return float(self.region.GetDistance(_vertex(point)).radians())

    def contains(self, part: "Part") -> bool:
        """Return whether no point of the part is outside. For S2 alone, a line without length is in each polygon."""
        if isinstance(part, Spot):
            return intersect(part, self)
        return intersect(Spot(part.points[0]), self) and bool(self.region.Contains(part.region))


Part = Spot | Line | Polygon


def intersect(one: Part, other: Part) -> bool:
    """Return whether two parts have a point in common."""
    tick()
    if isinstance(one, Spot):
        if isinstance(other, Spot):
            return one.distance(other.point) < _SAME_RADIANS
        return bool(other.region.MayIntersect(one.cell))
    if isinstance(other, Spot) or (isinstance(one, Line) and isinstance(other, Polygon)):
        return intersect(other, one)
    return bool(one.region.Intersects(other.region))


def _loop(ring: Sequence[Point]) -> Any:
    if not ring or ring[0] != ring[-1]:
        raise InvalidGeometry("Loop is not closed, first vertex does not equal last vertex")
    points = _without_repetitions(ring)[:-1]
    if len(points) < 3:
        raise InvalidGeometry("Loop must have at least 3 different vertices")
    loop = _s2().S2Loop([_vertex(point) for point in each(points)])
    if not loop.IsValid():
        raise InvalidGeometry("Loop is not valid: its edges cross, or it has a vertex twice")
    return loop
