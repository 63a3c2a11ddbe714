"""A long query behind an exact index omits its filter only for documents that are as the index has listed them."""

from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from zkv.core.client.request import READ, KeyRequest, Request
from zkv.documents.store.layout import limits
from zkv.documents.store.reading import query_execution

COUNT = 40
NOT_NEGATIVE = {"a": {"$gte": 0}}


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 4)
    return shop_with([{"_id": place, "a": place} for place in range(COUNT)], {"a": 1})


def change(shop: Shop, identifier: int, value: Any) -> None:
    shop.run(shop.new_client().update(USERS, [{"q": {"_id": identifier}, "u": {"$set": {"a": value}}}]))


def test_later_pages_need_no_filter(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    tested, own = [], query_execution.matching
    monkeypatch.setattr(query_execution, "matching", lambda found, *rest: tested.extend(found) or own(found, *rest))
    assert ids_of(shop.find(NOT_NEGATIVE, batch=5)) == list(range(COUNT))
    assert len(tested) == 5


@pytest.mark.parametrize("sort", [{}, {"a": 1}, {"a": -1}])
def test_a_document_that_changes_after_its_entry_was_read_is_filtered(shop: Shop, sort: dict[str, int]) -> None:
    key = next(key for key, row in shop.memory.rows.items() if row[1] == bson.encode({"_id": 22, "a": 22}))

    def interfere(request: Request[Any]) -> None:
        if isinstance(request, KeyRequest) and request.kind == READ and key in request.items:
            shop.memory.before = lambda _: None
            change(shop, 22, -1)

    shop.memory.before = interfere
    assert sorted(ids_of(shop.find(NOT_NEGATIVE, batch=5, sort=sort))) == [one for one in range(COUNT) if one != 22]


def test_an_index_that_becomes_multikey_decides_no_more(shop: Shop) -> None:
    cursor = shop.run(shop.client.find(USERS, filter={"a": {"$ne": 7}}, hint={"a": 1}))
    found = shop.run(cursor.next_batch(10))
    change(shop, 22, [7, 22])
    while not cursor.is_exhausted:
        found += shop.run(cursor.next_batch(5))
    assert ids_of(list(map(bson.decode, found))) == [one for one in range(COUNT) if one not in (7, 22)]
