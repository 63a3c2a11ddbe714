"""The statements of one command share their reads and commits, and have the results that they have one by one."""

from datetime import UTC, datetime
from functools import partial
from random import Random
from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, at_each_step
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.writing import batch_rows, update_delete_many

Document = dict[str, Any]
LAYOUTS = ("whole", "cut", "sharded")
CASELESS = {"locale": "en", "strength": 2}
INDEXES = [
    {"key": {"sku": 1}, "unique": True, "sparse": True},
    {"key": {"shop": 1, "code": -1}, "unique": True, "partialFilterExpression": {"shop": {"$exists": True}}},
    {"key": {"tag": 1}},
]
RETRY = RetryId(b"session", 1)


def new_shop(layout: str, count: int) -> Shop:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    options: Document = {"validator": {"n": {"$ne": 3}}}
    options |= {"capped": True, "size": 10**6, "max": count} if layout == "capped" else {}
    shop.run(shop.client.create_collection(USERS, options, is_sharded=layout == "sharded"))
    if layout == "cut":
        shop.run(shop.client.create_indexes(USERS, INDEXES[-1:]))
    shop.insert(*({"_id": n, "sku": n, "shop": n % 2, "code": n, "tag": n, "n": 0} for n in range(count)))
    if layout == "cut":
        shop.run(shop.client.shard_collection(USERS, {"tag": 1}))
    shop.run(shop.client.create_indexes(USERS, INDEXES))
    if layout == "cut":
        rows = [key for key in shop.memory.keys if key[16:18] in (b"/d", b"/u", b"/i")]
        shop.memory.cuts = sorted({*shop.memory.cuts, *rows[:: count - 1]})
    return shop


def draw_statement(rng: Random, kind: str) -> Document:
    def value() -> Any:
        return rng.choice([*range(10), 2.0, "x" * 2_100, None])

    name = rng.choice(["ada", "ADA", "bob"])
    filters = [
        *({field: value()} for field in ("sku", "sku", "sku", "tag", "tag")),
        {"_id": rng.randrange(12)},
        {"_id": {"$in": [1, rng.randrange(12)]}},
        {"shop": rng.randrange(2), "code": value()},
        {"shop": rng.randrange(3)},
        {"sku": {"$in": [value(), value()]}},
        {"tag": {"$gt": rng.randrange(12)}},
        {"name": name},
    ]
    spec = rng.choice(filters) | rng.choices([{}, {"n": rng.randrange(2)}, {"n": {"$wrong": 1}}], [40, 10, 1])[0]
    statement = {"q": spec} | ({"collation": CASELESS} if "name" in spec else {})
    if kind == "delete":
        return statement | {"limit": int(rng.random() < 0.95)}
    updates = [
        *({"$set": {field: value()}} for field in ("sku", "tag", "code")),
        {"$inc": {"n": 1}},
        {"$inc": {"sku": 1}},
        {"$set": {"n": 0, "name": name}},
        {"$set": {rng.choice(["tag", "sku"]): [value(), value()]}},
        {},
    ]
    if rng.random() < 0.15:
        return statement | {"u": {"sku": value(), "tag": value()}, "upsert": type(spec.get("_id")) is int}
    new = {"new": 1} if type(spec.get("_id")) is int else {"_id": rng.randrange(60)}
    return statement | {"u": rng.choice(updates) | {"$setOnInsert": new}, "upsert": rng.random() < 0.6}


def in_transaction(shop: Shop, kind: str, statements: list[Document]) -> Document:
    transaction = shop.client.begin_transaction()
    reply = shop.run(transaction.within(getattr(transaction.store, kind)(USERS, statements)))
    shop.run(transaction.commit())
    return reply


def history(seed: int, layout: str, *, is_interrupted: bool) -> list[Any]:
    """The replies to random commands, the documents after each, and the events."""
    rng, shop, seen = Random(seed), new_shop(layout, 8), []
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "collation": CASELESS}]))
    stream = watch(shop)
    for number, kind in enumerate(("update", "update", "delete", "update")):
        statements = [draw_statement(rng, kind) for _ in range(rng.randint(2, 30 if kind == "update" else 8))]
        options = {"ordered": rng.random() < 0.3, "retry": rng.choice([None, RetryId(b"session", number)])}
        requests, attempts = rng.randint(1, 30), []
        if is_interrupted and options["retry"]:
            attempts = [Running(shop, getattr(shop.new_client(), kind)(USERS, statements, **options)).advance(requests)]
        if rng.random() < 0.3 and not options["retry"] and layout != "capped":
            reply = in_transaction(shop, kind, statements)
        else:
            reply = shop.run(getattr(shop.client, kind)(USERS, statements, **options))
        assert all(attempt.finish() == reply for attempt in attempts)
        seen += [reply, shop.find(sort={"_id": 1})]
    assert shop.run(shop.client.validate(USERS))["valid"]
    events = [event | {"_id": None} for event in all_events(shop, stream)]
    if layout in ("sharded", "capped"):  # evictions follow all changes of their commit
        events.sort(key=lambda event: event["documentKey"]["_id"])
    return seen + events


@pytest.mark.parametrize("layout", [*LAYOUTS, "capped"])
@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 20))])
def test_a_batch_equals_its_statements_one_by_one(seed: int, layout: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 4 == 1:
        monkeypatch.setattr(batch_rows, "BATCH_ROWS", 5)
        monkeypatch.setattr(limits, "WRITE_OPERATIONS", 25)
    batched = history(seed, layout, is_interrupted=True)
    monkeypatch.setattr(limits, "BATCHED_STATEMENTS", 1)
    assert batched == history(seed, layout, is_interrupted=False)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("fields", [("_id",), ("sku",), ("shop", "code"), ("tag",)])
def test_statements_share_their_commits(layout: str, fields: tuple[str, ...]) -> None:
    shop = new_shop(layout, 20)
    filters = [{field: n % 2 if field == "shop" else n for field in fields} for n in range(40)]
    updates = [{"q": spec, "u": {"$inc": {"n": 1}}, "upsert": True} for spec in filters * 2]
    shop.memory.writes.clear()
    requests = shop.memory.requests
    assert shop.run(shop.client.update(USERS, updates, retry=RETRY))["nModified"] == 60
    assert shop.run(shop.client.delete(USERS, [{"q": spec | {"n": 2}, "limit": 1} for spec in filters])) == {"n": 40}
    assert len(shop.memory.writes) <= (20 if fields == ("tag",) else 3)
    assert fields == ("tag",) or shop.memory.requests - requests <= 12


@pytest.mark.parametrize("field", ["_id", "sku", "tag"])
@pytest.mark.parametrize("value", [1, 7], ids=["changed", "inserted"])
def test_a_statement_sees_what_was_written_before_the_one_ahead_of_it(field: str, value: int) -> None:
    updates = [{"q": spec, "u": {"$set": {"seen": 1}}} for spec in ({field: 0}, {field: value, "n": 1})]
    for shop, running in at_each_step(partial(new_shop, "whole", 2), lambda shop: shop.client.update(USERS, updates)):
        shop.run(shop.new_client().update(USERS, [{"q": {field: value}, "u": {"$set": {"n": 1}}, "upsert": True}]))
        is_before = not shop.find({"seen": 1})
        assert running.finish()["n"] == 1 + is_before


@pytest.mark.parametrize("field", ["sku", "tag"])
def test_a_batch_without_changes_finds_a_value_that_moves_to_another_document(field: str) -> None:
    updates = [{"q": {field: 0}, "u": {"$set": {"n": 0}}}] * 2
    move = [{"q": {"_id": 0}, "u": {"$set": {field: 9}}}, {"q": {"_id": 1}, "u": {"$set": {field: 0}}}]
    for shop, running in at_each_step(partial(new_shop, "whole", 2), lambda shop: shop.client.update(USERS, updates)):
        shop.run(shop.new_client().update(USERS, move))
        assert running.finish() == {"n": 2, "nModified": 0}


@pytest.mark.parametrize("field", ["sku", "tag"])
def test_two_imports_insert_each_document_once(field: str) -> None:
    updates = [{"q": {field: n}, "u": {"$inc": {"n": 1}}, "upsert": True} for n in range(6)]
    for shop, running in at_each_step(
        partial(new_shop, "whole", 1), lambda shop: shop.client.update(USERS, updates[1:])
    ):
        shop.run(shop.new_client().update(USERS, updates))
        assert running.finish()["n"] == 5
        assert [one["n"] for one in shop.find(sort={field: 1})] == [1, 2, 2, 2, 2, 2]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_changes_of_many_documents_are_computed_once(layout: str, monkeypatch: pytest.MonkeyPatch) -> None:
    shop, computed, change_of = new_shop(layout, 300), [], update_delete_many.change_of
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}, "expireAfterSeconds": 0}]))
    monkeypatch.setattr(update_delete_many, "change_of", lambda *a, **k: computed.append(a) or change_of(*a, **k))
    shop.memory.writes.clear()
    update = {"$set": {"at": datetime(1999, 1, 1, tzinfo=UTC)}, "$inc": {"tag": 1}}
    assert shop.run(shop.client.update(USERS, [{"q": {"sku": {"$gte": 0}}, "u": update, "multi": True}]))["n"] == 300
    assert shop.run(shop.client.expire()) == 300
    assert len(computed) <= 605
    assert len(shop.memory.writes) <= 6
