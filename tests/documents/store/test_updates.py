"""Changes and deletes documents: once, whatever other clients write meanwhile."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import KeyRequest, Request
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId

SESSION = b"session-of-a-pal"


def updated(shop: Shop, spec: dict[str, Any], change: Any, *, retry: RetryId | None = None, **options: Any) -> Any:
    return shop.run(shop.client.update(USERS, [{"q": spec, "u": change, **options}], retry=retry))


def interfere(shop: Shop, change: Any) -> None:
    """Let another client change the documents before each of the next writes."""
    left = [3]

    def before(request: Request[Any]) -> None:
        if isinstance(request, KeyRequest) and request.is_atomic and left[0]:
            left[0] -= 1
            shop.memory.before = lambda request: None
            change()
            shop.memory.before = before

    shop.memory.before = before


def test_update_of_a_recent_document_needs_no_read() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "visits": 0})
    other = shop.new_client()
    assert shop.requests_of(lambda: updated(shop, {"_id": 1}, {"$inc": {"visits": 1}})) == 1
    shop.run(other.update(USERS, [{"q": {}, "u": {"$inc": {"visits": 10}}}]))
    assert shop.requests_of(lambda: updated(shop, {"_id": 1}, {"$inc": {"visits": 1}})) == 3
    shop.run(other.update(USERS, [{"q": {}, "u": {"$set": {"visits": 20}}}]))
    assert updated(shop, {"_id": 1}, {"$set": {"visits": 12}}) == {"n": 1, "nModified": 1}
    assert updated(shop, {"_id": 1}, {"$set": {"visits": 12}}) == {"n": 1, "nModified": 0}
    assert shop.find() == [{"_id": 1, "visits": 12}]
    assert updated(shop, {"_id": 2}, {"$set": {"visits": 2}}) == {"n": 0, "nModified": 0}


def test_conflicting_updates_all_count() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "visits": 0}, {"_id": 2, "visits": 0})
    other = shop.new_client()
    increment = [{"q": {}, "u": {"$inc": {"visits": 1}}, "multi": True}]
    interfere(shop, lambda: shop.run(other.update(USERS, increment)))
    updated(shop, {"_id": 1}, {"$inc": {"visits": 1}})
    updated(shop, {}, {"$inc": {"visits": 1}}, multi=True)
    assert shop.find() == [{"_id": 1, "visits": 5}, {"_id": 2, "visits": 4}]


def test_repeated_update_gets_old_answer_through_any_client() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "state": "new"}, {"_id": 2, "state": "new"})
    retry = RetryId(SESSION, 1)
    answers = [updated(shop, {"state": "new"}, {"$set": {"state": "done"}}, retry=retry)]
    answers.append(updated(shop, {"state": "new"}, {"$set": {"state": "done"}}, retry=retry))
    shop.client = shop.new_client()
    answers.append(updated(shop, {"state": "new"}, {"$set": {"state": "done"}}, retry=retry))
    assert answers == [{"n": 1, "nModified": 1}] * 3
    assert [user["state"] for user in shop.find()] == ["done", "new"]


def test_write_without_effect_excludes_a_late_first_attempt() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    retry = RetryId(SESSION, 1)
    assert updated(shop, {"state": "new"}, {"$set": {"state": "done"}}, retry=retry)["n"] == 0
    shop.insert({"_id": 2, "state": "new"})
    shop.client = shop.new_client()
    assert updated(shop, {"state": "new"}, {"$set": {"state": "done"}}, retry=retry)["n"] == 0


def test_upsert_inserts_once() -> None:
    shop = Shop()
    retry = RetryId(SESSION, 1)
    first = updated(shop, {"name": "ada"}, {"$inc": {"visits": 1}}, upsert=True, retry=retry)
    assert updated(shop, {"name": "ada"}, {"$inc": {"visits": 1}}, upsert=True, retry=retry) == first
    (user,) = shop.find()
    assert (user["name"], user["visits"], user["_id"]) == ("ada", 1, first["upserted"][0]["_id"])
    other = shop.new_client()
    interfere(shop, lambda: shop.run(other.update(USERS, [{"q": {"_id": 7}, "u": {"$inc": {"n": 1}}, "upsert": True}])))
    updated(shop, {"_id": 7}, {"$inc": {"n": 1}}, upsert=True)
    assert shop.find({"_id": 7}) == [{"_id": 7, "n": 3}]  # the third attempt has a reservation


def test_replacement_takes_only_id_from_the_filter() -> None:
    shop = Shop()
    updated(shop, {"_id": 1, "a": 1, "a.b": 2}, {"name": "ada"}, upsert=True)
    assert shop.find() == [{"_id": 1, "name": "ada"}]
    error = updated(shop, {"_id.a": 1}, {"name": "ada"}, upsert=True)["writeErrors"][0]
    assert error["code"] == Code.NotExactValueField


def test_find_and_modify_returns_document_and_repeats_answer() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "place": 2}, {"_id": 2, "place": 1})
    command = {"query": {}, "sort": {"place": 1}, "remove": True}
    retry = RetryId(SESSION, 5)
    for _ in range(2):
        assert shop.run(shop.client.find_and_modify(USERS, command, retry=retry))["value"] == {"_id": 2, "place": 1}
        shop.client = shop.new_client()
    change = {"query": {"_id": 1}, "update": {"$inc": {"place": 1}}, "new": True, "fields": {"_id": 0}}
    assert shop.run(shop.client.find_and_modify(USERS, change))["value"] == {"place": 3}
    assert shop.run(shop.client.find_and_modify(USERS, {"query": {"_id": 9}, "remove": True}))["value"] is None


def test_delete_one_and_many() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "even": number % 2 == 0} for number in range(2_500)))
    assert shop.run(shop.client.delete(USERS, [{"q": {"even": True}, "limit": 1}])) == {"n": 1}
    assert shop.run(shop.client.delete(USERS, [{"q": {"even": True}, "limit": 0}])) == {"n": 1_249}
    assert shop.run(shop.client.count(USERS)) == len(shop.find()) == 1_250


def test_statement_errors_stop_an_ordered_command() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "name": "ada"}, {"_id": 2})
    statements = [
        {"q": {"_id": 1}, "u": {"$inc": {"name": 1}}},
        {"q": {"_id": 2}, "u": {"$set": {"name": "grace"}}},
    ]
    answer = shop.run(shop.client.update(USERS, statements))
    assert (answer["n"], answer["writeErrors"][0]["code"]) == (0, Code.TypeMismatch)
    assert shop.run(shop.client.update(USERS, statements, ordered=False))["n"] == 1


def test_unique_index_refuses_second_document() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "email": "a@b.c"}, {"_id": 2, "email": "d@e.f"})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"email": 1}, "unique": True}]))
    error = shop.insert({"_id": 3, "email": "a@b.c"})["writeErrors"][0]
    assert (error["code"], error["keyPattern"], error["keyValue"]) == (11000, {"email": 1}, {"email": "a@b.c"})
    assert updated(shop, {"_id": 2}, {"$set": {"email": "a@b.c"}})["writeErrors"][0]["code"] == 11000
    assert updated(shop, {"_id": 1}, {"$set": {"email": "x@y.z"}})["nModified"] == 1
    assert updated(shop, {"_id": 2}, {"$set": {"email": "a@b.c"}})["nModified"] == 1
    with pytest.raises(DocumentError) as refused:
        shop.run(shop.client.find_and_modify(USERS, {"query": {"_id": 2}, "update": {"$set": {"email": "x@y.z"}}}))
    assert refused.value.code == Code.DuplicateKey


def test_unique_index_is_not_built_over_duplicates() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "place": 7}, {"_id": 2, "place": 7})
    with pytest.raises(DocumentError) as refused:
        shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}, "unique": True}]))
    assert refused.value.code == Code.DuplicateKey
    assert [index["name"] for index in shop.run(shop.client.list_indexes(USERS))] == ["_id_"]
    assert shop.insert({"_id": 3, "place": 7}) == {"n": 1}


def test_index_is_complete_although_other_clients_write_while_it_is_built() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number % 5} for number in range(1_000)))
    other = shop.new_client()
    numbers = iter(range(1_000, 2_000))

    def write() -> None:
        number = next(numbers)
        shop.run(other.insert(USERS, [{"_id": number, "place": [1, 7]}]))
        shop.run(other.update(USERS, [{"q": {"_id": number - 900}, "u": {"$set": {"place": 9}}}]))
        shop.run(other.delete(USERS, [{"q": {"_id": number - 500}, "limit": 1}]))

    interfere(shop, write)
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}]))
    for place in (1, 7, 9):
        spec = {"place": place}
        scanned = shop.find(spec, hint="_id_")
        assert sorted(user["_id"] for user in shop.find(spec)) == [user["_id"] for user in scanned]
        assert shop.run(shop.client.count(USERS, spec)) == len(scanned) > 0


def test_expired_documents_are_deleted() -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"seen": 1}, "expireAfterSeconds": 60}]))
    from datetime import UTC, datetime

    now = datetime.fromtimestamp(shop.now_ms / 1_000, UTC)
    shop.insert({"_id": 1, "seen": now}, {"_id": 2}, {"_id": 3, "seen": "never"})
    assert shop.run(shop.new_client().expire()) == 0
    shop.now_ms += 60_000
    assert shop.run(shop.new_client().expire()) == 1
    assert [user["_id"] for user in shop.find()] == [2, 3]


def test_bulk_of_changes_is_one_log_entry() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "visits": 0} for number in range(200)))
    retry = RetryId(SESSION, 1)
    statements = [{"q": {"_id": number}, "u": {"$inc": {"visits": 1}}, "upsert": True} for number in range(205)]
    answers = []
    requests = shop.requests_of(lambda: answers.append(shop.run(shop.client.update(USERS, statements, retry=retry))))
    assert requests == 3  # a read, the placeholder of the new session, and the commit
    assert shop.run(shop.new_client().update(USERS, statements, retry=retry)) == answers[0]
    assert (answers[0]["nModified"], len(answers[0]["upserted"])) == (200, 5)
    assert [user["visits"] for user in shop.find()] == [1] * 205
    shop.run(shop.client.delete(USERS, [{"q": {"_id": number}, "limit": 1} for number in range(100)]))
    assert shop.run(shop.client.count(USERS)) == len(shop.find()) == 105


def test_error_in_bulk_keeps_the_changes_before_it() -> None:
    shop = Shop()
    shop.insert({"_id": 1}, {"_id": 2, "name": "ada"}, {"_id": 3})
    statements = [{"q": {"_id": number}, "u": {"$inc": {"name": 1}}} for number in (1, 2, 3)]
    answer = shop.run(shop.client.update(USERS, statements))
    assert (answer["n"], [error["index"] for error in answer["writeErrors"]]) == (1, [1])
    assert shop.find({"name": 1}) == [{"_id": 1, "name": 1}]


@pytest.mark.parametrize(
    "statement",
    [
        {},
        {"q": 1, "u": {}},
        {"q": {}},
        {"q": {}, "u": 1},
        {"q": {"$wrong": 1}, "u": {}},
        {"q": {}, "u": {"$wrong": {}}},
    ],
)
def test_invalid_statement_is_refused(statement: dict[str, Any]) -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    assert shop.run(shop.client.update(USERS, [statement]))["writeErrors"][0]["index"] == 0
    assert shop.find() == [{"_id": 1}]
