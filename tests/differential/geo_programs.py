"""Seeded random shapes and queries on them, mostly near a pole or the date line."""

import random
from math import asin, atan2, cos, degrees, pi, radians, sin
from typing import Any

from tests.differential.mongo_programs import Document, Program

_PLACES = [(0, 0), (180, 10), (-179, -60), (30, 89.9), (0, -89.5)]


def program(seed: int, length: int = 60) -> Program:
    """The program of a seed. Every second one has a sharded collection in zkv."""
    maker = _Maker(seed)
    documents = [{"_id": number, "k": number % 2, "a": maker.geometry()} for number in range(30)]
    indexes = [{"key": {"a": "2dsphere", "k": 1}}]
    return Program(indexes, documents, [maker.operation() for _ in range(length)], seed % 2 == 1)


def _moved(point: list[float], direction: float, distance: float) -> list[float]:
    """The point at a direction and a distance in radians."""
    y = radians(point[1])
    new_y = asin(sin(y) * cos(distance) + cos(y) * sin(distance) * cos(direction))
    across = atan2(sin(direction) * sin(distance) * cos(y), cos(distance) - sin(y) * sin(new_y))
    return [round((point[0] + degrees(across) + 180) % 360 - 180, 6), round(degrees(new_y), 6)]


class _Maker:
    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self._place = list(_PLACES[seed % len(_PLACES)])

    def _reach(self) -> float:
        return self._rng.choice([0.02, 0.2, 1.2]) * self._rng.uniform(0.5, 1)

    def _point(self) -> list[float]:
        return _moved(self._place, self._rng.uniform(0, 2 * pi), self._reach())

    def _line(self) -> list[list[float]]:
        return [self._point() for _ in range(self._rng.randint(2, 4))]

    def _polygon(self) -> list[list[list[float]]]:
        center, reach, rings = self._point(), self._reach(), []
        for scale in self._rng.choice([[1], [1], [1, 0.25]]):
            ring = [_moved(center, step * pi / 3, reach * scale * self._rng.uniform(0.6, 1)) for step in range(6)]
            rings.append([*ring, ring[0]][:: self._rng.choice([1, -1])])
        return rings

    def geometry(self, kinds: tuple[str, ...] = ("Point", "Point", "LineString", "Polygon")) -> Document:
        kind = self._rng.choice(kinds)
        make = {"Point": self._point, "LineString": self._line, "Polygon": self._polygon}[kind]
        if self._rng.random() < 0.2:
            return {"type": f"Multi{kind}", "coordinates": [make(), make()]}
        return {"type": kind, "coordinates": make()}

    def operation(self) -> Document:
        other: Document = self._rng.choice([{}, {}, {"k": 1}])
        if self._rng.random() < 0.3:  # polygons around the point would all come first, in any order
            limits = {"$minDistance": self._rng.choice([1, 1e6]), "$maxDistance": self._reach() * 1e7}
            near = {"$near": {"$geometry": {"type": "Point", "coordinates": self._point()}, **limits}}
            return {"kind": "sorted", "filter": {"a": near, **other}, "limit": self._rng.choice([0, 3])}
        regions: list[Any] = [
            {"$geoIntersects": {"$geometry": self.geometry()}},
            {"$geoWithin": {"$geometry": self.geometry(("Polygon",))}},
            {"$geoWithin": {"$centerSphere": [self._point(), 2 * self._reach()]}},
        ]
        return {"kind": "find", "filter": {"a": self._rng.choice(regions), **other}, "projection": {"_id": 1}}
