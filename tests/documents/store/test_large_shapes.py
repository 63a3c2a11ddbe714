"""S2 gets no shape above a limit, and a document that has one can still be read, changed and deleted."""

from importlib.util import find_spec
from typing import Any

import pytest

from tests.documents.shapes import border, polygon, star
from tests.documents.store.shop import USERS, Shop
from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.geo import sphere
from zkv.documents.query import compile_filter

pytestmark = pytest.mark.skipif(find_spec("s2geometry") is None, reason="needs the extra geo")

SQUARE = [[0, 0], [30, 0], [30, 30], [0, 30], [0, 0]]
HOLES = [[[x, 1], [x + 0.5, 1], [x, 2], [x, 1]] for x in range(1, 6)]
ABOVE_LIMITS = {
    "vertices of a polygon": (polygon(border(300)), "SHAPE_VERTICES_MAX", 299),
    "vertices of a line": ({"type": "LineString", "coordinates": border(300)}, "SHAPE_VERTICES_MAX", 299),
    "rings": (polygon(SQUARE, *HOLES), "POLYGON_RINGS_MAX", 5),
    "pairs": (polygon(star(400)), "EDGE_PAIRS_MAX", 10_000),
}


def meeting(shape: dict[str, Any], operator: str = "$geoIntersects") -> dict[str, Any]:
    return {"at": {operator: {"$geometry": shape}}}


def line(points: list[Any]) -> dict[str, Any]:
    return {"type": "LineString", "coordinates": points}


@pytest.mark.parametrize("name", ABOVE_LIMITS)
def test_filter_is_refused_before_s2_is_called(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    shape, limit, value = ABOVE_LIMITS[name]
    assert compile_filter(meeting(shape)).matches({"at": shape})
    monkeypatch.setattr(limits, limit, value)
    monkeypatch.setattr(sphere, "_s2", None)
    with pytest.raises(DocumentError, match=limit):
        compile_filter(meeting(shape))


@pytest.mark.slow
def test_border_is_accepted_where_a_star_is_not() -> None:
    assert compile_filter(meeting(polygon(border(30_000)))).matches({"at": [10, 10]})
    with pytest.raises(DocumentError, match="EDGE_PAIRS_MAX"):
        compile_filter(meeting(polygon(star(8_000))))


def test_shapes_of_one_query_count_together(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, within = Shop(), meeting(polygon(border(100)))
    shop.insert({"_id": 1, "at": [10, 10]})
    monkeypatch.setattr(limits, "QUERY_VERTICES_MAX", 1_000)
    for _ in range(11):
        assert len(shop.find(within)) == 1
    with pytest.raises(DocumentError, match="QUERY_VERTICES_MAX"):
        shop.find({"$or": [within] * 11})


def test_two_polygons_count_their_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EDGE_PAIRS_MAX", 50_000)
    query = compile_filter(meeting(polygon(star(200))))
    assert query.matches({"at": polygon(border(100))})
    with pytest.raises(DocumentError, match="two polygons"):
        query.matches({"at": polygon(border(2_000))})


@pytest.mark.parametrize("name", ABOVE_LIMITS)
def test_stored_shape_stays_usable(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    shape, limit, value = ABOVE_LIMITS[name]
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": "2dsphere"}, "name": "at"}]))
    shop.insert({"_id": 1, "at": shape}, {"_id": 2, "at": [-100, -50]})
    monkeypatch.setattr(limits, limit, value)

    (error,) = shop.insert({"_id": 3, "at": shape})["writeErrors"]
    assert (error["code"], limit in error["errmsg"]) == (16755, True)
    assert "writeErrors" in shop.run(shop.client.update(USERS, [{"q": {"_id": 2}, "u": {"$set": {"at": shape}}}]))
    assert shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"$set": {"n": 1}}}]))["nModified"] == 1
    assert shop.find({"_id": 1}) == [{"_id": 1, "at": shape, "n": 1}]

    elsewhere = meeting({"type": "Point", "coordinates": [-100, -50]})
    assert [found["_id"] for found in shop.find(elsewhere, hint="_id_")] == [2]
    with pytest.raises(DocumentError, match=limit):
        shop.find(meeting(polygon(SQUARE)))

    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}])) == {"n": 1}
    assert shop.find(meeting(polygon(SQUARE))) == []


@pytest.mark.parametrize("edges", [1, 2, 7])
def test_line_in_pieces_gives_the_same_results(edges: int, monkeypatch: pytest.MonkeyPatch) -> None:
    inside = [[x, 5 + x % 2] for x in range(1, 20)]
    outside = [[x, y + 40] for x, y in inside]
    lines = [inside, outside, SQUARE]
    lines += [[*inside[:place], [place + 0.5, 35], *inside[place:]] for place in range(len(inside) + 1)]
    lines += [[*outside[:place], [place + 0.5, 25], *outside[place:]] for place in range(len(inside) + 1)]
    queries = [meeting(polygon(SQUARE), "$geoWithin"), meeting(polygon(SQUARE)), meeting(line(SQUARE))]

    def results() -> list[bool]:
        return [compile_filter(query).matches({"at": line(points)}) for query in queries for points in lines]

    whole = results()
    monkeypatch.setattr(sphere, "_PAIRS_AT_ONCE", 4 * edges)
    monkeypatch.setattr(sphere, "_LINE_EDGES_AT_ONCE", edges)
    assert results() == whole
    assert set(whole) == {True, False}
