"""The operators `$near` and `$nearSphere`: distances from a point."""

from collections.abc import Mapping
from math import dist, inf, pi
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.geo.boxes import Box
from zkv.documents.geo.points import (
    EARTH_RADIUS_M,
    InvalidGeometry,
    Point,
    distance_of,
    first_items,
    is_pair,
    on_sphere,
    opposite,
    pair_of,
)
from zkv.documents.geo.shapes import stored_parts, stored_point
from zkv.documents.meter import each
from zkv.documents.scalars.numbers import is_number

NEAR_OPERATORS: Final = ("$near", "$nearSphere", "$geoNear")
LIMITS: Final = ("$minDistance", "$maxDistance")
_OTHER_ARGUMENT: Final = 34413
_NOT_HERE: Final = 5626500


class Near(NamedTuple):
    """A parsed `$near`: it matches locations at a distance from `low` to `high` from `center`.

    Distances are in metres for a GeoJSON center, in radians for other spherical queries, and else in coordinate units.
    """

    center: Point
    is_spherical: bool
    is_geojson: bool
    low: float = 0.0
    high: float = inf

    def nearest(self, values: list[Any]) -> tuple[float, Any]:
        """Return the distance of the nearest location in the values, and that location.

        Without a valid location, the distance is infinite. The limits `low` and `high` do not apply here.
        """
        found = [(self._distance(one), one) for value in each(values) for one in each(_locations(value))]
        return min(found, key=lambda one: one[0], default=(inf, None))

    def distance(self, value: Any) -> float:
        """Return the distance from the center to the nearest location in a field's value, or inf if it has none."""
        return self.nearest([value])[0]

    def bound(self, box: Box) -> float | None:
        """Return a lower bound for the distance from `center` to the box.

        Returns None if all points of the box are surely nearer than `low` or farther than `high`.
        """
        if self.is_spherical:
            least = box.least_angle(self.center) * self._unit
            most = (pi - box.least_angle(opposite(self.center))) * self._unit if self.low else inf
        else:
            least, most = box.flat_distances(self.center)
        return least if least <= self.high and most >= self.low else None

    @property
    def _unit(self) -> float:
        return EARTH_RADIUS_M if self.is_geojson else 1.0

    def _distance(self, location: Any) -> float:
        if self.is_spherical:
            return min([part.distance(self.center) for part in each(stored_parts(location))], default=inf) * self._unit
        point = stored_point(location)
        return inf if point is None else dist(point, self.center)


def _locations(value: Any) -> list[Any]:
    """Return the locations in a field: the value itself, or the pairs in an array or document, as `2d` allows."""
    if is_pair(value) or (isinstance(value, Mapping) and isinstance(value.get("type"), str)):
        return [value]
    return first_items(value, len(value)) if isinstance(value, list | Mapping) else []


def parse_near(operators: Mapping[str, Any]) -> Near:
    """Parse the operators on a field, of which the first is one of NEAR_OPERATORS. Raises DocumentError.

    If `with_near` has already replaced that operand by a Near, return it.
    """
    name, value = next(iter(operators.items()))
    if isinstance(value, Near):
        return value
    limits = {key: one for key, one in operators.items() if key != name}
    if isinstance(value, Mapping) and "$geometry" in value:
        if limits:
            raise InvalidGeometry("geo near accepts just one argument when querying for a GeoJSON point")
        limits, value = {key: one for key, one in value.items() if key != "$geometry"}, value["$geometry"]
        if is_pair(value) or not limits.keys() <= set(LIMITS):
            raise InvalidGeometry(f"{name} needs a GeoJSON point, and has only $minDistance and $maxDistance beside it")
    if other := next((key for key in limits if key not in LIMITS), None):
        raise DocumentError(f"invalid argument in geo near query: {other}", _OTHER_ARGUMENT)
    items, is_geojson = first_items(value, 4), not is_pair(value)
    if not is_geojson and len(items) == 3 and is_number(items[2]):
        value, limits = items[:2], {"$maxDistance": items[2], **limits}
    center = stored_point(value) if is_geojson else pair_of(value)
    if center is None:
        raise InvalidGeometry(f"invalid point in geo near query: {name} needs a pair or a valid GeoJSON point")
    is_spherical = is_geojson or name == "$nearSphere"
    low, high = (distance_of(limits.get(key, default), key) for key, default in zip(LIMITS, (0, inf), strict=True))
    return Near(on_sphere(center) if is_spherical else center, is_spherical, is_geojson, low, high)


def misplaced_near() -> DocumentError:
    """Return the error for one of NEAR_OPERATORS in a filter that cannot order documents."""
    what = "$geoNear, $near, and $nearSphere are not allowed in this context, as these operators require sorting"
    return DocumentError(f"{what}; use $geoWithin, or the stage $geoNear", _NOT_HERE)


def with_near(spec: Mapping[str, Any]) -> tuple[Mapping[str, Any], tuple[str, Near] | None]:
    """Parse the `$near` in a query's filter. Return the new filter, and the path with its Near, or None.

    Only a filter that went through this function can compile with `$near`. Raises DocumentError if it has several, or
    one that does not apply to every result, as within `$or`.
    """
    if not _has_near(spec):
        return spec, None
    found: list[tuple[str, Near]] = []
    parsed = _parsed(spec, found)
    if len(found) > 1:
        raise DocumentError("Too many geoNear expressions")
    return parsed, found[0]


def _parsed(spec: Mapping[str, Any], found: list[tuple[str, Near]]) -> Mapping[str, Any]:
    parsed = dict(spec)
    for name, value in each(spec.items()):
        if name == "$text":
            raise DocumentError("text and geoNear not allowed in same query")
        if isinstance(value, list) and (name == "$and" or (name == "$or" and len(value) == 1)):
            parsed[name] = [_parsed(one, found) if isinstance(one, Mapping) else one for one in each(value)]
        elif not _has_near({name: value}):
            continue
        elif name.startswith("$") or next(iter(value)) not in NEAR_OPERATORS:
            raise DocumentError("geoNear must be a top-level expression, and the first operator of its field")
        else:
            found.append((name, parse_near(value)))
            parsed[name] = {"$near": found[-1][1]}
    return parsed


def _has_near(spec: Any, *, is_of_field: bool = False) -> bool:
    """Return whether a filter has one of NEAR_OPERATORS. Values that are only compared are not searched."""
    if not isinstance(spec, dict):
        return False
    for name, value in spec.items():
        if is_of_field and name in NEAR_OPERATORS:
            return True
        if type(value) is list:
            if name in ("$and", "$or", "$nor") and any(map(_has_near, each(value))):
                return True
        elif (name[:1] != "$" or name in ("$not", "$elemMatch")) and _has_near(value, is_of_field=True):
            return True
    return False
