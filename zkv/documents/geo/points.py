"""Points as pairs of numbers, and the distances between them."""

from collections.abc import Mapping
from itertools import islice
from math import atan2, cos, hypot, isfinite, radians, sin
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.scalars.numbers import is_number, to_double
from zkv.documents.scalars.types import type_name

EARTH_RADIUS_M: Final = 6_378_100.0  # MongoDB's

Point = tuple[float, float]  # x and y; on the sphere, longitude and latitude in degrees


class InvalidGeometry(DocumentError):
    """A value is no geometry. In a filter this is an error; a document with it does not match."""


def first_items(value: Any, count: int) -> list[Any]:
    """Return the first elements of an array, or the first values of a document. Other values have none."""
    if isinstance(value, Mapping):
        return list(islice(value.values(), count))
    return value[:count] if isinstance(value, list) else []


def is_pair(value: Any) -> bool:
    """Return whether an array or a document begins with two numbers."""
    items = first_items(value, 2)
    return len(items) == 2 and is_number(items[0]) and is_number(items[1])


def pair_of(value: Any, *, allows_more: bool = False) -> Point:
    """Return the point of an array or a document with two finite numbers. Raises InvalidGeometry for other values.

    With `allows_more`, further elements after the two are ignored.
    """
    if not isinstance(value, list | Mapping):
        raise InvalidGeometry(f"Point must be an array or object, instead got type {type_name(value)}")
    if not is_pair(value):
        raise InvalidGeometry("Point must only contain numeric elements")
    if len(value) > 2 and not allows_more:
        raise InvalidGeometry("Point must only contain two numeric elements")
    x, y = map(to_double, first_items(value, 2))
    if not (isfinite(x) and isfinite(y)):
        raise InvalidGeometry("Point coordinates must be finite numbers")
    return x, y


def is_on_sphere(point: Point) -> bool:
    """Return whether the numbers are a longitude and a latitude."""
    return abs(point[0]) <= 180 and abs(point[1]) <= 90


def on_sphere(point: Point) -> Point:
    """Return the point unchanged. Raises InvalidGeometry if its longitude or latitude is out of range."""
    if not is_on_sphere(point):
        raise InvalidGeometry(f"Longitude/latitude is out of bounds, lng: {point[0]:g} lat: {point[1]:g}")
    return point


def distance_of(value: Any, name: str) -> float:
    """Return the radius or distance `name` as a float. Raises InvalidGeometry unless it is a number from 0 on."""
    if not is_number(value):
        raise InvalidGeometry(f"{name} must be a number")
    if not to_double(value) >= 0:
        raise InvalidGeometry(f"{name} must be non-negative")
    return to_double(value)


def angle(one: Point, other: Point) -> float:
    """Return the distance on the sphere in radians. The formula is precise for near and for opposite points."""
    first, second, across = radians(one[1]), radians(other[1]), radians((other[0] - one[0]) % 360)
    east = cos(second) * sin(across)
    north = cos(first) * sin(second) - sin(first) * cos(second) * cos(across)
    return atan2(hypot(east, north), sin(first) * sin(second) + cos(first) * cos(second) * cos(across))


def opposite(point: Point) -> Point:
    """Return the antipode: the point on the sphere that is farthest from this one."""
    return point[0] - 180 if point[0] > 0 else point[0] + 180, -point[1]
