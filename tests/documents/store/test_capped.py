"""Capped collections keep their order and their limits under several writers, and tailable cursors miss nothing."""

import random
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import Request
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import DOCUMENT, ENTRY, NUMBER, ORDER, UNIQUE_ENTRY, kind_of
from zkv.documents.store.reading.query_execution import Query


def capped(**options: Any) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"capped": True, "size": 10**8, **options}))
    return shop


def ids(shop: Shop, **options: Any) -> list[Any]:
    return [one["_id"] for one in shop.find(**options)]


def rows(shop: Shop, kind: bytes) -> int:
    return sum(kind_of(key) == kind for key in shop.memory.rows if not key.startswith(b"catalogue"))


def tailed(shop: Shop, cursor: Any, **options: Any) -> list[Any]:
    return [bson.decode(one)["_id"] for one in shop.run(cursor.next_batch(100, **options))]


def before_request(shop: Shop, number: int, document: dict[str, Any]) -> list[bool]:
    """Let another client insert before that request. The result gets an item then."""
    other, left, done = shop.new_client(), [number], []

    def interfere(request: Request[Any]) -> None:
        left[0] -= 1
        if left[0] == -1:
            assert shop.run(other.insert(USERS, [document])) == {"n": 1}
            done.append(True)

    shop.memory.before = interfere
    return done


@pytest.mark.slow
def test_writes_in_batches_equal_writes_one_by_one() -> None:
    shop, chance, model = capped(size=400, max=6), random.Random(1), {}
    indexes = [{"key": {"u": 1}, "name": "u", "unique": True}, {"key": {"text": 1}, "name": "text"}]
    shop.run(shop.client.create_indexes(USERS, indexes))
    for _ in range(80):
        new = [
            {"_id": chance.randrange(20), "u": chance.randrange(30), "text": "x" * chance.choice([0, 5, 150])}
            for _ in range(chance.choice([1, 3, 12]))
        ]
        count = 0
        for one in new:
            if one["_id"] not in model and all(one["u"] != other["u"] for other in model.values()):
                model[one["_id"]], count = one, count + 1
                while len(model) > 6 or sum(len(bson.encode(kept)) for kept in model.values()) > 400:
                    del model[next(iter(model))]
        assert shop.insert(*new, ordered=False)["n"] == count
        changed, deleted = chance.choice(list(model)), chance.randrange(20)
        shop.run(shop.client.update(USERS, [{"q": {"_id": changed}, "u": {"$set": {"text": "longer"}}}]))
        shop.run(shop.client.delete(USERS, [{"q": {"_id": {"$in": [deleted]}}, "limit": 0}]))
        model[changed]["text"] = "longer"
        model.pop(deleted, None)
        assert shop.find(batch=2) == list(model.values())
        assert {rows(shop, kind) for kind in (DOCUMENT, ORDER, NUMBER, ENTRY, UNIQUE_ENTRY)} == {len(model)}


def test_the_oldest_document_goes_in_the_log_entry_of_the_insert() -> None:
    shop = capped(max=2)
    shop.insert({"_id": 2, "large": "x" * 2_000_000}, {"_id": 1})
    writes = len(shop.memory.writes)
    shop.insert({"_id": 0})
    assert (ids(shop), len(shop.memory.writes), len(shop.memory.pieces)) == ([1, 0], writes + 1, 0)


def test_further_commits_remove_what_one_cannot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EVICTED_ROWS", 3)
    shop = capped(size=500)
    shop.insert(*[{"_id": number} for number in range(20)])
    shop.insert({"_id": "large", "text": "x" * 450})
    assert ids(shop) == [19, "large"]


@pytest.mark.rule(64)
@pytest.mark.parametrize("moment", range(4))
def test_inserts_of_two_clients_get_different_places(moment: int) -> None:
    shop = capped(max=3)
    shop.insert({"_id": "a"}, {"_id": "b"}, {"_id": "c"})
    cursor = shop.run(shop.client.tail(USERS, Query()))
    assert tailed(shop, cursor) == ["a", "b", "c"]
    assert not (done := before_request(shop, moment, {"_id": "other"}))
    shop.insert({"_id": "own"})
    assert done
    assert (ids(shop), tailed(shop, cursor)) == (["c", "other", "own"], ["other", "own"])


@pytest.mark.parametrize("moment", range(4))
def test_a_cursor_that_is_overtaken_during_a_read_fails(moment: int) -> None:
    shop = capped(size=100)
    shop.insert({"_id": 1})
    cursor = shop.run(shop.client.tail(USERS, Query()))
    assert tailed(shop, cursor) == [1]
    shop.insert({"_id": 2})
    before_request(shop, moment, {"_id": 3, "text": "x" * 100})
    with pytest.raises(DocumentError) as lost:
        tailed(shop, cursor)
    assert lost.value.code == Code.CappedPositionLost


def test_a_waiting_cursor_misses_no_insert() -> None:
    for moment in range(8):  # up to the request that waits
        shop = capped()
        shop.insert({"_id": 1})
        cursor = shop.run(shop.client.tail(USERS, Query(), awaits=True))
        assert tailed(shop, cursor) == [1]
        done, started_ms = before_request(shop, moment, {"_id": 0}), shop.now_ms
        assert (tailed(shop, cursor, wait_ms=5_000), done, shop.now_ms) == ([0], [True], started_ms)
    assert (tailed(shop, cursor, wait_ms=5_000), shop.now_ms) == ([], started_ms + 5_000)


def test_a_tailable_cursor_has_the_collation_of_its_collection() -> None:
    shop = capped(collation={"locale": "en", "strength": 2})
    shop.insert({"_id": 1, "name": "ADA"}, {"_id": 2, "name": "bob"})
    assert tailed(shop, shop.run(shop.client.tail(USERS, Query({"name": "ada"})))) == [1]


def test_a_scan_on_a_snapshot_has_the_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ATTEMPTS", 1)
    shop = capped(max=3)
    shop.insert({"_id": 3}, {"_id": 2}, {"_id": 1})
    before_request(shop, 3, {"_id": 0})
    assert ids(shop, sort={"$natural": -1}) == [0, 1, 2]


def test_change_streams_get_the_removals() -> None:
    shop = capped(max=1)
    stream = shop.run(shop.client.watch("shop", "users", [{"$changeStream": {}}]))
    shop.insert({"_id": 1}, {"_id": 2})
    events = map(bson.decode, shop.run(stream.next_batch(10, wait_ms=1)))
    found = [(one["operationType"], one["documentKey"]["_id"]) for one in events]
    assert found == [("insert", 1), ("insert", 2), ("delete", 1)]
