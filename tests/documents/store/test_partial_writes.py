"""Commands that fail after they have written, and writes beside the build of a unique index."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Overloaded, Timeout
from zkv.gateway.mongo.error_replies import error_reply

INCREMENT = {"q": {"wanted": True}, "u": {"$inc": {"visits": 1}}, "multi": True}
COMMANDS: dict[str, Callable[[DocumentStore], Steps[Any]]] = {
    "update_many": lambda store: store.update(USERS, [INCREMENT]),
    "delete_many": lambda store: store.delete(USERS, [{"q": {}, "limit": 0}]),
    "insert": lambda store: store.insert(USERS, [{"_id": number} for number in range(10, 16)]),
    "bulk": lambda store: store.delete(USERS, [{"q": {"_id": number}, "limit": 1} for number in range(6)]),
}


def new_shop() -> Shop:
    shop = Shop()
    shop.insert(*({"_id": number, "wanted": True, "visits": 0} for number in range(6)))
    return shop


@pytest.mark.parametrize("name", COMMANDS)
def test_error_after_a_write_is_not_retryable(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in ("MODIFY_PAGE_ROWS", "WRITE_OPERATIONS", "BATCHED_STATEMENTS"):
        monkeypatch.setattr(limits, limit, 2)
    effects = set()
    for done in count():
        shop = new_shop()
        before = shop.find()
        command = Paused(shop, COMMANDS[name](shop.client)).advance(done)
        if command.request is None:
            break
        command.resume(Overloaded("the queue is full"))
        has_written, reply = shop.find() != before, error_reply(command.result)
        assert ("nothing was written" in reply["errmsg"]) == ("errorLabels" in reply) == (not has_written)
        effects.add(has_written)
    assert effects == {False, True}


def test_refused_document_after_others_is_not_reported_as_no_effect() -> None:
    shop = new_shop()
    methods = CollectionMethods(shop.client, USERS)
    shop.insert({"_id": 9, "visits": "many"})
    for spec, effect in (({}, "unknown"), ({"_id": {"$gt": 8}}, "none")):
        with pytest.raises(DocumentError) as refused:
            shop.run(methods.update(spec, INCREMENT["u"], multi=True, upsert=False, array_filters=()))
        assert refused.value.effect == effect


@pytest.mark.parametrize("ordered", [True, False])
def test_update_of_many_changes_a_document_once_after_a_conflict_and_an_error(ordered: bool) -> None:
    shop = new_shop()
    update = Paused(shop, shop.client.update(USERS, [INCREMENT], ordered=ordered)).advance()
    changes = {0: {"wanted": False}, 1: {"wanted": False}, 4: {"visits": "many"}}
    shop.run(shop.new_client().update(USERS, [{"q": {"_id": key}, "u": {"$set": one}} for key, one in changes.items()]))
    assert update.finish()["writeErrors"][0]["code"] == Code.TypeMismatch
    assert [user["visits"] for user in shop.find()] == [0, 0, 1, 1, "many", 0]


def test_caller_that_stops_waiting_is_not_told_that_nothing_was_written() -> None:
    shop = new_shop()
    statement = {"q": {"_id": 1}, "u": {"$inc": {"visits": 1}}}
    first, second, third = (Paused(shop, shop.client.update(USERS, [statement])) for _ in range(3))
    first.finish()
    second.advance()  # it now sends its change and that of the third
    third.resume(Timeout("no reply in time"))
    second.finish()
    assert (shop.find({"_id": 1})[0]["visits"], third.result.effect) == (3, "unknown")


@pytest.mark.parametrize("how", ["delete", "update", "update_many", "transaction"])
@pytest.mark.slow
def test_write_beside_the_build_of_a_unique_index_keeps_the_entries_of_others(
    how: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 2)
    built = 0
    for done, write_done in ((done, write_done) for done in range(14) for write_done in (1, 2, 9)):
        shop = Shop()
        shop.insert(*({"_id": number, "email": number % 5} for number in range(6)))
        build = Paused(shop, shop.new_client().create_indexes(USERS, [{"key": {"email": 1}, "unique": True}]))
        build.advance(done)
        shop.find({"_id": 5})
        write = Paused(shop, _remove_duplicate(shop.client, how)).advance(write_done)
        build.advance(3)
        write.finish()
        if isinstance(build.finish(), DocumentError):
            continue
        built += 1
        entries = sorted(value for key, (_, value) in shop.memory.rows.items() if b"/u" in key)
        assert entries == [key.partition(b"/d")[2] for key in shop.memory.keys if key[16:18] == b"/d"]
        assert shop.insert({"email": 0})["n"] == 0
    assert built > 10


def _remove_duplicate(store: DocumentStore, how: str) -> Steps[Any]:
    if how == "delete":
        return (yield from store.delete(USERS, [{"q": {"_id": 5}, "limit": 1}]))
    statement = {"q": {"_id": 5}, "u": {"$set": {"email": 5}}, "multi": how == "update_many"}
    if how != "transaction":
        return (yield from store.update(USERS, [statement]))
    transaction = store.begin_transaction()
    yield from transaction.within(transaction.store.update(USERS, [statement]))
    return (yield from transaction.commit())
