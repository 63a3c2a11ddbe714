"""No answer, error or skipped write rests on a cache, and no state of a document skips a check."""

from typing import Any

import bson
import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code

pytestmark = pytest.mark.rule(40)


def setting(identity: int, spec: dict[str, Any] | None = None, **fields: Any) -> dict[str, Any]:
    return {"q": {"_id": identity, **(spec or {})}, "u": {"$set": fields}}


def codes(answer: dict[str, Any]) -> list[tuple[int, int]]:
    return [(error["index"], error["code"]) for error in answer.get("writeErrors", ())]


def test_updates_that_cancel_out_apply_to_the_present_document() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "state": "idle"}, {"_id": 2, "owner": None})
    shop.run(shop.new_client().update(USERS, [setting(1, state="failed"), setting(2, owner="grace")]))
    assert shop.run(shop.client.update(USERS, [setting(1, state="busy"), setting(1, state="idle")]))["nModified"] == 2
    lock = [setting(2, {"owner": None}, owner="ada"), setting(2, {"owner": "ada"}, owner=None)]
    assert shop.run(shop.client.update(USERS, lock))["n"] == 0
    assert shop.find() == [{"_id": 1, "state": "idle"}, {"_id": 2, "owner": "grace"}]


def test_each_change_of_a_bulk_has_its_event() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "a": 0})
    stream = shop.run(shop.client.watch(*USERS, [{"$changeStream": {}}]))
    statements = [
        *(setting(1, a=1), setting(1, a=0), {"q": {"_id": 1}, "u": {"a": 2}}, setting(1, a=3)),
        *({**setting(2, a=4), "upsert": True}, setting(2, a=5)),
    ]
    shop.run(shop.client.update(USERS, statements))
    events = [bson.decode(event) for event in shop.run(stream.next_batch(100, wait_ms=10))]
    shown = [
        (one["operationType"], one.get("fullDocument") or one["updateDescription"]["updatedFields"]) for one in events
    ]
    kinds = ("update", "update", "replace", "update", "insert", "update")
    assert [(kind, fields["a"]) for kind, fields in shown] == list(zip(kinds, (1, 0, 2, 3, 4, 5), strict=True))


def test_state_between_two_statements_is_checked_against_the_indexes() -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "unique": True}, {"key": {"a": 1, "b": 1}}]))
    shop.insert({"_id": 1, "name": "ada"}, {"_id": 2, "name": "grace"})
    answer = shop.run(shop.client.update(USERS, [setting(1, name="grace"), setting(1, name="eva")]))
    assert codes(answer) == [(0, Code.DuplicateKey)]
    answer = shop.run(shop.client.update(USERS, [setting(1, a=[1, 2], b=[3, 4]), setting(1, a=1)], ordered=False))
    assert codes(answer) == [(0, Code.CannotIndexParallelArrays)]
    swap = [setting(1, name="none", a=2), setting(2, name="ada"), setting(1, name="grace", a=1)]
    assert shop.run(shop.client.update(USERS, swap)) == {"n": 3, "nModified": 3}
    assert shop.find({"name": "grace"}) == shop.find({"a": 1}) == [{"_id": 1, "name": "grace", "a": 1}]
    assert len([key for key in shop.memory.keys if b"/i" in key or b"/u" in key]) == 4


def test_error_of_a_cached_document_is_not_the_answer() -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1, "b": 1}}]))
    shop.insert({"_id": 1, "a": [1, 2]})
    shop.run(shop.new_client().update(USERS, [setting(1, a=1)]))
    assert shop.run(shop.client.update(USERS, [setting(1, b=[3, 4])])) == {"n": 1, "nModified": 1}


@pytest.mark.parametrize("document", [{"a": [1, 2], "b": [3, 4]}, {"a": list(range(11))}, {"refused": True}])
def test_insert_is_not_refused_by_a_dropped_index_or_validator(
    document: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.INDEX_ENTRIES_MAX", 10)
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"validator": {"refused": None}}))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1, "b": 1}}]))
    assert shop.insert(dict(document))["n"] == 0
    other = shop.new_client()
    shop.run(other.drop_indexes(USERS, "*"))
    shop.run(other.modify_collection(USERS, {"validationLevel": "off"}))
    assert shop.insert(dict(document)) == {"n": 1}


def test_document_is_no_duplicate_of_one_that_was_not_inserted() -> None:
    for done in range(4):
        shop = Shop()
        shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "unique": True}]))
        shop.insert({"_id": 0, "name": "eva"})
        documents = [{"_id": 0}, {"_id": 1, "name": "ada"}, {"_id": 2, "name": "ada"}]
        insert = Paused(shop, shop.client.insert(USERS, documents, ordered=False)).advance(done)
        shop.run(shop.new_client().insert(USERS, [{"_id": 1, "name": "grace"}]))
        assert insert.finish()["n"] == len(shop.find({"name": "ada"})) == 1


def test_error_of_one_caller_does_not_reach_another() -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1, "b": 1}}]))
    shop.insert({"_id": 1, "a": [1, 2]})
    changes = (setting(1, c=1), setting(1, c=2), setting(1, b=[3, 4]))
    writes = [Paused(shop, shop.client.update(USERS, [one])) for one in changes]
    assert [codes(write.finish()) for write in writes] == [[], [], [(0, Code.CannotIndexParallelArrays)]]
