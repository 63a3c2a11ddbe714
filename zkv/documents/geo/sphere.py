"""Lines and polygons with geodesic edges, by the library S2. MongoDB uses it too. Points alone do not need it."""

from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo.points import InvalidGeometry, Point, angle
from zkv.documents.geo.shape_limits import Crowds, QueryVertices, crowds_of, has_too_many_pairs, too_complex
from zkv.documents.meter import each, tick, ticking

_SAME_RADIANS = 1e-9  # points within 6 mm intersect, about as those in one of S2's smallest cells
# S2 compares each edge of a line with each of another shape, and computes all crossings. So it gets a line in pieces.
_PAIRS_AT_ONCE: Final = 50_000
_LINE_EDGES_AT_ONCE: Final = 500  # of each of two lines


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
        """Return the distance on the sphere between this point and `point`, in radians."""
        return angle(self.point, point)


class Shape:
    """A line or polygon on the sphere. Its S2 object is built at the first use of `region`.

    `excess` describes the limit that the shape exceeds, if any. A document may contain such a shape, but `region` then
    raises an error.
    """

    points: Sequence[Point]
    vertices: int
    excess = ""
    counted: QueryVertices | None = None

    @cached_property
    def region(self) -> Any:
        """The shape as an object of the library S2. Raises InvalidGeometry, or DocumentError above a limit."""
        if self.excess:
            raise too_complex(self.excess)
        return self._build()

    def check(self) -> None:
        """Build the S2 object now, so that an invalid or too complex shape raises its error here."""
        _ = self.region

    def _build(self) -> Any:
        raise NotImplementedError

    def _set_vertices(self, vertices: int) -> None:
        self.vertices = vertices
        if vertices > limits.SHAPE_VERTICES_MAX:
            what = f"a line or polygon has {vertices} vertices"
            self.excess = f"{what}; the maximum is {limits.SHAPE_VERTICES_MAX} (SHAPE_VERTICES_MAX)"


class Line(Shape):
    """A line through points. Raises InvalidGeometry."""

    def __init__(self, points: Sequence[Point]) -> None:
        self.points = _without_repetitions(points)
        if len(self.points) < 2:
            raise InvalidGeometry("GeoJSON LineString must have at least 2 vertices")
        self._set_vertices(len(self.points))

    def _build(self) -> Any:
        region = _polyline(self.points)
        if not region.IsValid():
            raise InvalidGeometry("GeoJSON LineString is not valid: adjacent vertices are equal or opposite")
        return region

    def pieces(self, edges: int) -> Iterator[Any]:
        """Yield the line as consecutive polylines of S2, each with at most `max(edges, 1)` edges."""
        if self.vertices <= edges + 1 or self.excess:
            yield self.region
            return
        edges = max(edges, 1)
        for start in range(0, self.vertices - 1, edges):
            yield _polyline(self.points[start : start + edges + 1])

    def distance(self, point: Point) -> float:
        """Return the distance in radians from `point` to the nearest point of this line."""
        vertex = _vertex(point)
        return float(_s2().S1Angle(vertex, self.region.Project(vertex)[0]).radians())


class Polygon(Shape):
    """An area on the sphere: the smaller side of the first ring, with the other rings as holes.

    With `is_directed`, the area is that to the left of the only ring, so it can be larger than a hemisphere. After
    `check`, `is_large` says whether it is. Invalid rings raise InvalidGeometry.
    """

    is_large = False

    def __init__(self, rings: Sequence[Sequence[Point]], *, is_directed: bool = False) -> None:
        if not rings:
            raise InvalidGeometry("Polygon has no loops.")
        if is_directed and len(rings) > 1:
            raise InvalidGeometry("Only one simple loop is allowed in a big polygon")
        self.points, self._rings, self._is_directed = rings[0], rings, is_directed
        self._loops = [_loop_points(ring) for ring in each(rings)]
        self._set_vertices(sum(map(len, self._loops)))
        if len(rings) > limits.POLYGON_RINGS_MAX:
            what = f"a polygon has {len(rings)} rings"
            self.excess = f"{what}; the maximum is {limits.POLYGON_RINGS_MAX} (POLYGON_RINGS_MAX)"
        elif not self.excess and self._is_slow_with(self):
            self.excess = "a polygon has too many long edges side by side (EDGE_PAIRS_MAX)"

    @cached_property
    def _crowds(self) -> Crowds:
        return crowds_of(self._rings)

    def _is_slow_with(self, other: "Polygon") -> bool:
        return self.vertices * other.vertices > limits.EDGE_PAIRS_MAX and has_too_many_pairs(self._crowds, other._rings)

    def _build(self) -> Any:
        loops = [_loop(points) for points in each(self._loops)]
        self.is_large = self._is_directed and not loops[0].IsNormalized()
        for loop in () if self._is_directed else each(loops):
            loop.Normalize()
        if not all(map(ticking(loops[0].Contains), loops[1:])):
            raise InvalidGeometry("Secondary loops not contained by first exterior loop: they must be holes")
        region = _s2().S2Polygon()
        region.InitNested(loops)
        tick()
        if not region.IsValid():
            raise InvalidGeometry("Polygon isn't valid: its loops cross or share an edge")
        if any(region.loop(place).depth() > 1 for place in each(range(len(loops)))):
            raise InvalidGeometry("Polygon interior loops cannot be nested")
        return region

    def region_beside(self, other: "Polygon") -> Any:
        """Return `region`. Raises DocumentError if a comparison with the other polygon would take too long."""
        region = self.region
        if self._is_slow_with(other) or other._is_slow_with(self):
            raise too_complex("two polygons have too many long edges side by side (EDGE_PAIRS_MAX)")
        return region

    def distance(self, point: Point) -> float:
        """Return the distance in radians from `point` to the nearest point of this polygon, or 0 if it is inside."""
        return float(self.region.GetDistance(_vertex(point)).radians())

    def contains(self, part: "Part") -> bool:
        """Return whether the part lies entirely inside this polygon.

        Its first point is tested separately, because S2 takes a line of length 0 to be inside every polygon.
        """
        if isinstance(part, Spot):
            return intersect(part, self)
        if not intersect(Spot(part.points[0]), self):
            return False
        if isinstance(part, Line):
            return all(map(self.region.Contains, part.pieces(_PAIRS_AT_ONCE // self.vertices)))
        return bool(self.region.Contains(part.region_beside(self)))


Part = Spot | Line | Polygon


def intersect(one: Part, other: Part) -> bool:
    """Return whether two parts have a point in common. A single point also counts if it is within about 1 cm."""
    tick()
    if isinstance(one, Spot):
        if isinstance(other, Spot):
            return one.distance(other.point) < _SAME_RADIANS
        return bool(other.region.MayIntersect(one.cell))
    if isinstance(other, Spot) or (isinstance(one, Line) and isinstance(other, Polygon)):
        return intersect(other, one)
    if isinstance(other, Polygon):
        assert isinstance(one, Polygon)
        return bool(one.region.Intersects(other.region_beside(one)))
    if isinstance(one, Polygon):
        return any(map(one.region.Intersects, other.pieces(_PAIRS_AT_ONCE // one.vertices)))
    others = [*other.pieces(_LINE_EDGES_AT_ONCE)]
    return any(any(map(ticking(piece.Intersects), others)) for piece in one.pieces(_LINE_EDGES_AT_ONCE))


def _polyline(points: Sequence[Point]) -> Any:
    line = _s2().S2Polyline()
    line.InitFromS2Points([_vertex(point) for point in each(points)])
    return line


def _loop_points(ring: Sequence[Point]) -> list[Point]:
    if not ring or ring[0] != ring[-1]:
        raise InvalidGeometry("Loop is not closed, first vertex does not equal last vertex")
    points = _without_repetitions(ring)[:-1]
    if len(points) < 3:
        raise InvalidGeometry("Loop must have at least 3 different vertices")
    return points


def _loop(points: Sequence[Point]) -> Any:
    loop = _s2().S2Loop([_vertex(point) for point in each(points)])
    tick()
    if not loop.IsValid():
        raise InvalidGeometry("Loop is not valid: its edges cross, or it has a vertex twice")
    return loop
