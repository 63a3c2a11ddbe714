"""The Python client repeats no read of a document by its `_id`, and decodes no result twice."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

import zkv
from tests.documents.store.shop import USERS, Shop, shop_with
from zkv.client.documents.aio import AsyncCollection
from zkv.client.documents.blocking import Collection, Scope
from zkv.documents import methods, python_types
from zkv.documents.store.reading.plan_switches import Progress


def users_of(shop: Shop) -> Collection:
    def ask(request: Any, **_: object) -> Any:
        return SimpleNamespace(result=lambda: shop.memory.ask(request), error=lambda: None)

    return Collection(Scope(ask, lambda: shop.client), USERS)


@pytest.mark.parametrize("is_async", [False, True])
def test_find_by_id_continues_after_each_unusual_reply(is_async: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(request: Any, **_: object) -> Any:
        return shop.memory.ask(request)

    def find(number: int) -> Any:
        if is_async:
            return asyncio.run(AsyncCollection(Scope(ask, lambda: shop.client), USERS).find_one({"_id": number}))
        return users_of(shop).find_one({"_id": number})

    shop = Shop()
    documents = [{"_id": n, "text": "x" * size} for n, size in enumerate((1, 100_000, 1_100_000))]
    shop.insert(*documents)
    assert list(map(find, range(4))) == [*documents, None]
    assert shop.requests_of(lambda: list(map(find, range(4)))) == 4 + 2  # the largest document has two pieces
    shop.run(shop.new_client().drop_collection(USERS))
    shop.run(shop.new_client().insert(USERS, [{"_id": 0}]))
    assert find(0) == {"_id": 0}
    refuse = Mock(side_effect=zkv.AccessDeniedError("no right"))
    monkeypatch.setattr(shop.memory, "ask", refuse)
    with pytest.raises(zkv.AccessDeniedError):
        find(0)
    assert (refuse.call_count, shop.client.cached(USERS)) == (1, None)


def test_a_page_is_not_decoded_again_after_its_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    documents = [{"_id": n, "user": 1, "at": n} for n in range(30)]
    users = users_of(shop_with(documents, {"user": 1, "at": 1}))
    monkeypatch.setattr(python_types, "decode", Mock(side_effect=AssertionError))
    assert users.find({"user": 1}, sort="at", limit=20).to_list() == documents[:20]


def test_a_caller_cannot_change_the_position_of_its_query(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(methods, "BATCH_DOCUMENTS", 5)
    shop = shop_with([{"_id": n, "a": 1, "b": 1, "at": n} for n in range(800)], {"a": 1, "at": 1}, {"b": 1, "at": 1})
    positions: list[Any] = []
    add = Progress.add

    def add_and_note(progress: Progress, page: Any) -> None:
        positions.extend([progress._last.document] if progress._last else [])
        add(progress, page)

    monkeypatch.setattr(Progress, "add", add_and_note)
    for document in users_of(shop).find({"a": 1, "b": 1}, sort="at"):
        document.clear()
    assert positions
    assert all(positions)
