"""A copy does not test all documents for a query that the nodes answer from a few."""

import pytest

from tests.documents.store.copies.items import ITEMS, Items
from zkv.documents.store.copies.answers import Answers

COUNT = 400
EVEN = {"n": {"$mod": [2, 0]}}  # no column decides about it


@pytest.fixture
def selected(monkeypatch):
    """The number of documents in each selection."""
    sizes, select = [], Answers._select
    monkeypatch.setattr(Answers, "_select", lambda self, within: sizes.append(len(within)) or select(self, within))
    return sizes


def test_a_count_ends_at_its_limit(selected):
    items = Items(COUNT).warm()
    selected.clear()
    assert items.is_answered(lambda: items.copied.items.count_documents(EVEN, limit=1))
    assert sum(selected) < COUNT / 10
    for skip, limit, expected in [(0, 1, 1), (2, 3, 3), (199, 3, 1), (200, 1, 0), (0, 300, 200)]:
        assert items.copied.items.count_documents(EVEN, skip=skip, limit=limit) == expected
    assert items.copied.items.count_documents({"n": {"$mod": [COUNT, COUNT - 1]}}, limit=2) == 1


def test_a_find_without_a_sort_is_declined_once_its_batch_is_full(selected):
    items = Items(COUNT).warm()
    selected.clear()
    cursor = items.shop.run(items.store.find(ITEMS, filter=EVEN))
    assert len(items.shop.run(cursor.next_batch(2))) == 2
    assert 0 < sum(selected) < COUNT / 10


def test_a_geospatial_index_keeps_its_queries():
    items, inside = Items(), {"place": {"$geoWithin": {"$centerSphere": [[0, 0], 0.1]}}}
    items.warm(call=lambda: items.copied.items.count_documents(inside))
    items.usual.items.create_index([("place", "2dsphere")])
    items.copied.items.count_documents(inside)
    assert "geospatial index" in items.copied.items.find(inside).explain()["copy"]["reason"]
