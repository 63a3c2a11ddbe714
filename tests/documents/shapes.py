"""Large shapes around the point (10, 10)."""

from collections.abc import Callable
from math import cos, sin, tau
from typing import Any

Ring = list[list[float]]


def polygon(*rings: Any) -> dict[str, Any]:
    return {"type": "Polygon", "coordinates": list(rings)}


def border(vertices: int) -> Ring:
    """A ring with bays of all sizes, as a coast has."""
    return _ring(vertices, lambda _, angle: 5 + sum(sin(angle * 3**power) / 2.2**power for power in range(1, 9)))


def star(vertices: int) -> Ring:
    """A ring whose edges all lie side by side, which is the worst case for S2."""
    return _ring(vertices, lambda place, _: 20 if place % 2 else 0.001)


def _ring(vertices: int, radius_at: Callable[[int, float], float]) -> Ring:
    angles = [tau * place / vertices for place in range(vertices)]
    polar = [(radius_at(place, angle), angle) for place, angle in enumerate(angles)]
    points = [[10 + radius * cos(angle), 10 + radius * sin(angle)] for radius, angle in polar]
    return [*points, points[0]]
