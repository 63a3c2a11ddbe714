"""Rectangles of coordinates around shapes, and their distances from a point.

Index entries follow from `boxes_around`. So it uses neither a library nor trigonometry, whose results can differ
between versions and machines, and it must never change.
"""

from collections.abc import Sequence
from itertools import pairwise
from math import asin, atan2, cos, degrees, hypot, radians, sin
from typing import Final, NamedTuple

from zkv.documents.geo.points import Point, angle
from zkv.documents.geo.sphere import Line, Part, Polygon, Spot
from zkv.documents.meter import each

_MARGIN_RADIANS: Final = 2e-8  # 13 cm: more than rounding, and than the distance at which a point touches a shape


class Box(NamedTuple):
    """A rectangle of coordinates, including its border, with x from `west` to `east` and y from `south` to `north`."""

    west: float
    south: float
    east: float
    north: float

    def meets(self, other: "Box") -> bool:
        """Return whether the two have a point in common."""
        is_across = self.west <= other.east and other.west <= self.east
        return is_across and self.south <= other.north and other.south <= self.north

    def flat_distances(self, point: Point) -> tuple[float, float]:
        """Return the least and the greatest distance in the plane between `point` and the points of this box."""
        x, y = point
        nearest = hypot(max(self.west - x, x - self.east, 0), max(self.south - y, y - self.north, 0))
        return nearest, hypot(max(x - self.west, self.east - x), max(y - self.south, self.north - y))

    def least_angle(self, point: Point) -> float:
        """Return a close lower bound for the distance on the sphere from `point` to this box, in radians."""
        south, north = (min(max(one, -90.0), 90.0) for one in (self.south, self.north))
        if (point[0] - self.west) % 360 <= self.east - self.west:
            return max(radians(max(south - point[1], point[1] - north)) - _MARGIN_RADIANS, 0.0)
        x = self.west if (self.west - point[0]) % 360 < (point[0] - self.east) % 360 else self.east
        latitude = radians(point[1])
        foot = degrees(atan2(sin(latitude), cos(latitude) * cos(radians(x - point[0]))))  # nearest on the meridian
        candidates = (foot,) if south <= foot <= north else (south, north)
        return max(min(angle(point, (x, y)) for y in candidates) - _MARGIN_RADIANS, 0.0)


WORLD: Final = Box(-180.0, -90.0, 180.0, 90.0)


def box_of(points: Sequence[Point]) -> Box:
    """Return the smallest box that contains all points, of which there must be at least one."""
    xs, ys = [x for x, _ in each(points)], [y for _, y in each(points)]
    return Box(min(xs), min(ys), max(xs), max(ys))


def boxes_around(part: Part) -> list[Box]:
    """Return one box that contains the whole part, or two if the part crosses the date line."""
    return _wrapped(_unwrapped(part))


def boxes_to_search(part: Part) -> list[Box]:
    """Return boxes that contain every point which touches the part.

    A point at a pole or on the date line can be written with several longitudes, and the boxes cover all of them.
    """
    return _widened(_unwrapped(part), 0.0)


def boxes_of_cap(center: Point, radius: float) -> list[Box]:
    """Return boxes that contain every point within `radius` radians of the center."""
    return _widened(Box(*center, *center), radius)


def _widened(box: Box, radius: float) -> list[Box]:
    radius += _MARGIN_RADIANS
    south, north = box.south - degrees(radius), box.north + degrees(radius)
    if south <= -90 or north >= 90:
        return [Box(-180.0, max(south, -90.0), 180.0, min(north, 90.0))]
    across = degrees(asin(min(sin(radius) / cos(radians(max(-box.south, box.north))), 1.0)))
    return _wrapped(Box(box.west - across, south, box.east + across, north))


def _unwrapped(part: Part) -> Box:
    """Return one box around the part. If it crosses the date line, the box has longitudes beyond 180 or -180."""
    if isinstance(part, Spot):
        return Box(*part.point, *part.point)
    if isinstance(part, Polygon) and part.is_large:
        return WORLD
    x, south = part.points[0]
    west, east, north, crossings = x, x, south, 0
    for (x1, y1), (x2, y2) in pairwise(each(part.points)):
        crossing = (x2 - x1 < -180) - (x2 - x1 > 180)
        across = x2 - x1 + 360 * crossing
        crossings += crossing
        west, east = min(west, x2 + 360 * crossings), max(east, x2 + 360 * crossings)
        bulge = across * across / 360  # an edge bends towards its pole by at most asin(tan(across / 4) ** 2)
        low, high = min(y1, y2), max(y1, y2)
        south, north = min(south, low - bulge * (low <= 0)), max(north, high + bulge * (high >= 0))
    south, north = max(south, -90.0), min(north, 90.0)
    if east - west < 179 or (isinstance(part, Line) and south > -90 and north < 90):
        return Box(west, south, east, north)
    return Box(-180.0, south if south > 0 else -90.0, 180.0, north if north < 0 else 90.0)  # it can have a pole


def _wrapped(box: Box) -> list[Box]:
    if box.east - box.west >= 360:
        return [box._replace(west=-180.0, east=180.0)]
    if box.west < -180:
        return [box._replace(west=-180.0), box._replace(west=box.west + 360, east=180.0)]
    if box.east > 180:
        return [box._replace(east=180.0), box._replace(west=-180.0, east=box.east - 360)]
    return [box]
