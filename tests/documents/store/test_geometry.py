"""Indexes of locations find what a scan finds, and read little more than that."""

import random
import sys
from datetime import datetime
from importlib.util import find_spec
from math import dist
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo import sphere
from zkv.documents.geo.cells import cell_named
from zkv.documents.geo.near import parse_near
from zkv.documents.geo.shapes import stored_parts
from zkv.documents.query import compile_filter
from zkv.documents.store.indexes.geo import SPHERE
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Index

needs_s2 = pytest.mark.skipif(find_spec("s2geometry") is None, reason="needs the extra geo")
PLACES = [(0, 0), (180, 10), (-180, -60), (30, 90), (0, -90), (8.5, 47.4)]


def indexed(key: dict[str, Any], documents: list[dict[str, Any]], *, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": key, "name": "place"}]))
    assert shop.insert(*documents) == {"n": len(documents)}
    return shop


def ids(shop: Shop, spec: dict[str, Any], **options: Any) -> list[int]:
    return [one["_id"] for one in shop.find(spec, **options)]


def geometry(chance: random.Random, kinds: tuple[str, ...] = ("Point", "LineString", "Polygon")) -> dict[str, Any]:
    """A valid shape of any size, mostly at a pole or the date line."""
    while True:
        (x, y), reach, kind = chance.choice(PLACES), chance.choice([0, 0.001, 3, 30, 170]), chance.choice(kinds)
        xs = [x + chance.uniform(-reach, reach) for _ in range(4)]
        points = [
            [one if abs(one) <= 180 else (one + 180) % 360 - 180, max(-90, min(90, y + chance.uniform(-reach, reach)))]
            for one in xs
        ]
        coordinates = {"Point": points[0], "LineString": points, "Polygon": [[*points, points[0]]]}[kind]
        if stored_parts(found := {"type": kind, "coordinates": coordinates}):
            return found


@pytest.mark.slow
@pytest.mark.parametrize(("key", "is_sharded"), [({"a": "2dsphere"}, False), ({"k": -1, "a": "2dsphere"}, True)])
@needs_s2
def test_an_index_finds_what_a_scan_finds(
    key: dict[str, Any], is_sharded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CELL_ROWS", 2)
    chance = random.Random(len(key))
    documents = [{"_id": number, "k": number % 2, "a": geometry(chance)} for number in range(60)]
    shop = indexed(key, documents, is_sharded=is_sharded)
    for turn in range(12):
        other: dict[str, Any] = {"k": 1} if turn % 3 else {}
        center, radius = geometry(chance, ("Point",)), chance.choice([0.01, 0.5, 2])
        for region in (
            {"$geoIntersects": {"$geometry": geometry(chance)}},
            {"$geoWithin": {"$geometry": geometry(chance, ("Polygon",))}},
            {"$geoWithin": {"$centerSphere": [center["coordinates"], radius]}},
        ):
            matches = compile_filter({"a": region, **other}).matches
            assert sorted(ids(shop, {"a": region, **other})) == [one["_id"] for one in documents if matches(one)]
        near = {"$near": {"$geometry": center, "$minDistance": turn % 2 * 1e6, "$maxDistance": radius * 1e7}}
        parsed = parse_near(near)
        distances = {one["_id"]: parsed.distance(one["a"]) for one in documents if not other or one["k"]}
        expected = sorted(one for one in distances.values() if parsed.low <= one <= parsed.high)
        assert [distances[one] for one in ids(shop, {"a": near, **other}, batch=3)] == expected


@pytest.mark.parametrize("kind", ["2dsphere", "2d"])
def test_a_query_reads_about_what_it_returns(kind: str) -> None:
    chance = random.Random(1)
    points = [[8 + chance.random(), 47 + chance.random()] for _ in range(1_500)]
    shop = indexed({"a": kind}, [{"_id": number, "a": point} for number, point in enumerate(points)])

    def read(spec: dict[str, Any], limit: int = 0) -> tuple[int, int, int]:
        command = {"find": "users", "filter": {"a": spec}, "limit": limit}
        found = shop.run(shop.client.explain(USERS, command, executes=True))["executionStats"]
        return found["nReturned"], found["totalDocsExamined"], found["totalKeysExamined"]

    for near in ({"$nearSphere": [8.5, 47.5]}, {"$nearSphere": [-170, -40]}):
        returned, documents, entries = read(near, 5)
        assert (returned, documents <= 10, entries < 500) == (5, True, True)
    returned, documents, _ = read({"$geoWithin": {"$centerSphere": [[8.5, 47.5], 0.001]}})
    assert 10 < returned <= documents < 6 * returned
    if kind == "2d":
        nearest = sorted(range(len(points)), key=lambda number: dist(points[number], (900, 47.5)))
        assert ids(shop, {"a": {"$near": [900, 47.5]}}, limit=40) == nearest[:40]


def test_a_flat_index_is_right_at_the_date_line() -> None:
    shop = indexed({"a": "2d"}, [{"_id": 1, "a": [170, 0]}, {"_id": 2, "a": [-179, 0]}])
    assert ids(shop, {"a": {"$nearSphere": [179, 0]}}) == [2, 1]


@needs_s2
def test_entries_follow_the_documents() -> None:
    chance = random.Random(1)
    shop = indexed({"a": "2dsphere"}, [{"_id": number, "a": geometry(chance)} for number in range(10)])
    shop.run(shop.client.update(USERS, [{"q": {"_id": n}, "u": {"$set": {"a": geometry(chance)}}} for n in range(10)]))
    shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 0}]))
    assert not [key for key in shop.memory.rows if key.partition(b"/")[2].startswith(b"i")]


@needs_s2
def test_stored_cells_never_change() -> None:
    index = Index(1, "place", (("a", False),), {"key": {"a": "2dsphere"}}, kind="2dsphere")
    line = {"type": "LineString", "coordinates": [[170, 50], [-170, 60]]}
    found = [sorted(name for (name,) in SPHERE.values(index, {"a": one})) for one in ([8.5, 47.4], line)]
    assert found == [
        [b"pc429459a7c408b6d20"],
        [b"s440000000000000005", b"s444000000000000005", b"see8000000000000005", b"seec000000000000005"],
    ]
    assert all(cell_named(name).name == name for names in found for name in names)


def test_points_need_no_library(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "s2geometry", None)
    sphere._s2.cache_clear()
    shop = indexed({"a": "2dsphere"}, [{"_id": 1, "a": [5, 5]}, {"_id": 2, "a": [1, 1]}])
    assert ids(shop, {"a": {"$nearSphere": [0, 0]}}) == [2, 1]
    with pytest.raises(DocumentError, match=r"zkv\[geo\]") as refused:
        shop.find({"a": {"$geoIntersects": {"$geometry": {"type": "LineString", "coordinates": [[0, 0], [1, 1]]}}}})
    assert refused.value.code == Code.NotImplemented


def test_ttl_of_a_geo_index_does_not_stop_the_expiry() -> None:
    shop = Shop()
    specs = [{"key": {"at": 1}, "expireAfterSeconds": 1}, {"key": {"p": "2dsphere"}, "expireAfterSeconds": 1}]
    shop.run(shop.client.create_indexes(USERS, specs[::-1]))
    shop.insert({"_id": 1, "at": datetime(2000, 1, 1)})
    assert shop.run(shop.client.expire()) == 1
