"""The operators `$geoWithin` and `$geoIntersects`."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import pairwise
from math import dist, pi
from typing import Any, Final, NamedTuple

from zkv.documents.geo.boxes import Box, box_of, boxes_of_cap, boxes_to_search
from zkv.documents.geo.points import InvalidGeometry, Point, distance_of, first_items, on_sphere, opposite, pair_of
from zkv.documents.geo.shapes import COLLECTION, parts_of, stored_parts, stored_point
from zkv.documents.geo.sphere import Part, Polygon, Shape, Spot, intersect
from zkv.documents.meter import each

INTERSECTS: Final = "$geoIntersects"
REGION_OPERATORS: Final = ("$geoWithin", "$within", INTERSECTS)


class Region(NamedTuple):
    """A compiled `$geoWithin` or `$geoIntersects`.

    `holds` tests a value. Each matching value has a point in one of the `boxes`, so an index need only search those.
    `is_flat` says that the region is in the plane instead of on the sphere.
    """

    holds: Callable[[Any], bool]
    boxes: Sequence[Box]
    is_flat: bool


def compile_region(operators: Mapping[str, Any]) -> Region:
    """Compile what a filter says about a field with one of REGION_OPERATORS. Raises DocumentError."""
    if len(operators) > 1:
        raise InvalidGeometry(f"can't parse extra field: {list(operators)[1]}")
    ((name, spec),) = operators.items()
    if not isinstance(spec, Mapping) or len(spec) != 1:
        raise InvalidGeometry(f"{name} needs an object with exactly one geometry")
    ((form, value),) = spec.items()
    if form == "$geometry":
        return _geometry(value, intersects=name == INTERSECTS)
    if form == "$centerSphere":
        return _cap(*_circle(value), intersects=name == INTERSECTS)
    if form not in _FLAT:
        raise InvalidGeometry(f"unknown geo specifier: {form}")
    if name == INTERSECTS:
        raise InvalidGeometry(f"$geoIntersects not supported with provided geometry: {form}")
    contains, box = _FLAT[form](value)
    return Region(lambda found: (point := stored_point(found)) is not None and contains(point), [box], True)


def _geometry(value: Any, *, intersects: bool) -> Region:
    parts = parts_of(value, is_query=True)
    boxes = [box for part in each(parts) for box in boxes_to_search(part)]
    if intersects:
        return Region(
            partial(_any_part, boxes, lambda found: any(intersect(one, found) for one in parts)), boxes, False
        )
    areas = [part for part in parts if isinstance(part, Polygon)]
    if not areas and not (isinstance(value, Mapping) and value.get("type") == COLLECTION):
        raise InvalidGeometry("$geoWithin not supported with provided geometry: it needs a Polygon or a MultiPolygon")
    return Region(partial(_all_parts, boxes, lambda found: any(one.contains(found) for one in areas)), boxes, False)


def _cap(center: Point, radius: float, *, intersects: bool) -> Region:
    boxes, farthest = boxes_of_cap(on_sphere(center), radius), opposite(center)

    def contains(part: Part) -> bool:
        return (part.distance(center) if isinstance(part, Spot) else pi - part.distance(farthest)) <= radius

    if intersects:
        return Region(partial(_any_part, boxes, lambda part: part.distance(center) <= radius), boxes, False)
    return Region(partial(_all_parts, boxes, contains), boxes, False)


def _any_part(boxes: Sequence[Box], holds: Callable[[Part], bool], value: Any) -> bool:
    return any(not _is_spared(part, boxes) and holds(part) for part in each(stored_parts(value)))


def _all_parts(boxes: Sequence[Box], holds: Callable[[Part], bool], value: Any) -> bool:
    parts = stored_parts(value)
    return bool(parts) and all(not _is_spared(part, boxes) and holds(part) for part in each(parts))


def _is_spared(part: Part, boxes: Sequence[Box]) -> bool:
    """Return whether the part is a stored shape that exceeds a limit, but lies outside the query's boxes.

    Such a shape cannot match, so the query skips it instead of failing.
    """
    if not isinstance(part, Shape) or not part.excess:
        return False
    return not any(own.meets(box) for own in boxes_to_search(part) for box in each(boxes))


_Flat = tuple[Callable[[Point], bool], Box]


def _circle(value: Any) -> tuple[Point, float]:
    items = first_items(value, 3)
    if len(items) != 2:
        raise InvalidGeometry("a circle needs exactly a center and a radius")
    return pair_of(items[0]), distance_of(items[1], "radius")


def _flat_box(value: Any) -> _Flat:
    corners = first_items(value, 2)
    if len(corners) < 2:
        raise InvalidGeometry("$box needs two points")
    box = box_of([pair_of(corner) for corner in corners])
    return lambda point: box.meets(Box(*point, *point)), box


def _flat_circle(value: Any) -> _Flat:
    (x, y), radius = _circle(value)
    reach = radius * (1 + 1e-12)  # for rounding
    return lambda point: dist(point, (x, y)) <= radius, Box(x - reach, y - reach, x + reach, y + reach)


def _flat_polygon(value: Any) -> _Flat:
    points = [pair_of(one) for one in each(first_items(value, len(value) if isinstance(value, list | Mapping) else 0))]
    if len(points) < 3:
        raise InvalidGeometry("Polygon must have at least 3 points")
    return partial(_is_in_ring, [*points, points[0]]), box_of(points)


def _is_in_ring(ring: Sequence[Point], point: Point) -> bool:
    """Return whether the point is inside a flat polygon, by counting the edges that a ray to the right crosses.

    As in MongoDB, a point on a vertex, or on an edge that is parallel to an axis, is inside.
    """
    x, y = point
    is_inside = False
    for (x1, y1), (x2, y2) in pairwise(each(ring)):
        is_along = (x1 == x2 == x and min(y1, y2) <= y <= max(y1, y2)) or (
            y1 == y2 == y and min(x1, x2) <= x <= max(x1, x2)
        )
        if is_along or (x1, y1) == point:
            return True
        if min(y1, y2) < y <= max(y1, y2) and x <= min(max(x1, x2), (y - y1) * (x2 - x1) / (y2 - y1) + x1):
            is_inside = not is_inside
    return is_inside


_FLAT: Final[dict[str, Callable[[Any], _Flat]]] = {
    "$box": _flat_box,
    "$center": _flat_circle,
    "$polygon": _flat_polygon,
}
