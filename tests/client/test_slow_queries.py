"""Cursors explain their queries, and a query that reads far more than it returns logs the index that would help."""

import ast
import asyncio
import inspect
import re
from collections.abc import Callable
from dataclasses import dataclass
from threading import RLock
from typing import Any

import pytest

import zkv
from tests.client.memory_databases import async_database, blocking_database
from tests.documents.store.shop import Shop
from zkv.client.documents import copies, slow_query_log
from zkv.documents.store.copies.pool import Pool
from zkv.documents.store.reading import query_execution

COUNT = 200
NO_COPY = "; no copy answers it, because copies are turned off (ZKV_COPIES_MIB)"
Log = pytest.LogCaptureFixture


@dataclass
class User:
    id: int
    team: int


@pytest.fixture
def pool(monkeypatch: pytest.MonkeyPatch) -> Pool:
    """Copies are turned off, so each query stays on the nodes."""
    pool = Pool(0, RLock())
    monkeypatch.setattr(copies, "pool_of_process", lambda: pool)
    return pool


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch, pool: Pool) -> Shop:
    monkeypatch.setattr(slow_query_log, "_logged", {})
    monkeypatch.setattr(query_execution, "READ_MIN", COUNT)
    shop = Shop()
    shop.insert(*({"_id": n, "team": n % 50, "age": n, "name": f"n{n}", "pets": [{"legs": n}]} for n in range(COUNT)))
    return shop


@pytest.fixture
def users(shop: Shop) -> zkv.Collection:
    return blocking_database(shop).users


def counts(explanation: dict[str, Any]) -> tuple[int, int]:
    return explanation["executionStats"]["totalDocsExamined"], explanation["executionStats"]["nReturned"]


def line_above() -> str:
    return f"{__file__}:{inspect.currentframe().f_back.f_lineno - 1}"


def test_explain_leaves_the_cursor_as_it_is(shop: Shop, users: zkv.Collection) -> None:
    cursor = blocking_database(shop).collection("users", User).find({"team": 7}).sort("id", -1)
    assert counts(cursor.explain()) == (COUNT, 4)
    assert next(cursor.skip(1).limit(2)) == User(107, 7)
    assert counts(cursor.explain())[1] == 2
    assert cursor.to_list() == [User(57, 7)]
    users.create_index("team")
    assert counts(users.find({"team": 7}, ["name"]).explain()) == (4, 4)
    assert counts(users.find({"team": 7}, hint="_id_").explain()) == (COUNT, 4)
    assert counts(users.aggregate([{"$match": {"team": 7}}]).explain()) == (4, 4)
    assert counts(blocking_database(shop).absent.find().explain()) == (0, 0)


def test_asyncio_explains_and_warns(shop: Shop, caplog: Log) -> None:
    async def use(db: zkv.AsyncDatabase) -> None:
        await db.collection("users", User).find({"team": 7}).to_list()
        assert caplog.messages[0].startswith(f"{line_above()}: ")
        await asyncio.gather(db.users.count_documents({"age": 7}))
        assert caplog.messages[1].startswith("a task of asyncio: ")
        for collection in (db.users, db.collection("users", User)):
            assert counts(await collection.find({"team": 7}).explain()) == (COUNT, 4)
        assert "stages" in await db.users.aggregate([{"$out": "copy"}]).explain()
        assert await db.list_collection_names() == ["users"]

    asyncio.run(use(async_database(shop)))


def test_shape_is_logged_once_with_its_line_and_without_values(users: zkv.Collection, caplog: Log) -> None:
    for teams in ([7], [8, 9]):
        users.find({"team": {"$in": teams}}).to_list()
        start = f"{line_above()}: shop.users read 200 documents to return 4 for {{team: {{$in: ?}}}}"
        assert caplog.messages == [f"{start}{NO_COPY}; an index on [('team', 1)] would help"]


@pytest.mark.parametrize(
    ("bytes_max", "batch", "reason"),
    [(2**20, 10, None), (1_000, 10, "does not fit into the memory"), (2**20, 2, "do not fit into one batch")],
)
def test_only_a_query_that_gets_no_copy_is_logged(
    users: zkv.Collection,
    pool: Pool,
    caplog: Log,
    monkeypatch: pytest.MonkeyPatch,
    bytes_max: int,
    batch: int,
    reason: str | None,
) -> None:
    pool.bytes_max = bytes_max
    monkeypatch.setattr("zkv.documents.methods.BATCH_DOCUMENTS", batch)
    for _ in range(15):
        users.find({"team": 7}).to_list()
    assert [reason in message for message in caplog.messages] == [True] * bool(reason)
    assert bool(pool.answered) == (reason is None)


@pytest.mark.parametrize(
    ("filter", "sort"),
    [
        ({}, {"age": -1}),
        ({"age": {"$gt": 5}, "team": 7}, {"name": -1}),
        ({"$and": [{"$or": [{"team": 7}, {"team": {"$exists": False}}]}]}, None),
        ({"$or": [{"age": 7}, {"name": "n8"}]}, None),
        ({"name": re.compile(r"^n199")}, None),
        ({"pets": {"$elemMatch": {"legs": 4}}}, None),
    ],
)
def test_advised_index_helps(users: zkv.Collection, caplog: Log, filter: Any, sort: Any) -> None:
    users.find(filter, sort=sort, limit=5).to_list()
    (message,) = caplog.messages
    for key in re.findall(r" on (\[.*?\])", message):
        users.create_index(ast.literal_eval(key))
    read, returned = counts(users.find(filter, sort=sort, limit=5).explain())
    assert read <= 2 * returned


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (lambda users: users.find_one({"age": -1}), "[('age', 1)]"),
        (lambda users: users.update_one({"age": 199}, {"$set": {"a": 1}}), "[('age', 1)]"),
        (lambda users: users.delete_many({"age": 5}), "[('age', 1)]"),
        (lambda users: users.aggregate([{"$match": {"age": 5}}, {"$unwind": "$pets"}]).to_list(), "[('age', 1)]"),
        (lambda users: users.find_one({"name": {"$regex": "x"}}), "add a condition"),
        (lambda users: users.find_one({"$expr": {"$and": {"$gt": ["$team", "$age"]}}}), "add a condition"),
        (lambda users: users.find(sort="_id", skip=195).to_list(), "instead of using `skip`"),
    ],
)
def test_other_calls_warn(users: zkv.Collection, caplog: Log, call: Callable[[Any], object], advice: str) -> None:
    call(users)
    (message,) = caplog.messages
    assert message.startswith(__file__)
    assert advice in message


@pytest.mark.parametrize(
    "condition", [{"pets.legs": {"$gte": 0}}, {"gone": None}, {"gone": None, "$or": [{"team": 27}, {"age": 1}]}]
)
@pytest.mark.parametrize("sort", [None, "age"])
def test_condition_that_rejects_nothing_gets_no_index(
    users: zkv.Collection, caplog: Log, condition: Any, sort: Any
) -> None:
    users.find({**condition, "name": {"$regex": "N77", "$options": "i"}}, sort=sort, limit=5).to_list()
    (message,) = caplog.messages
    assert "add a condition" in message


@pytest.mark.parametrize(
    "filter",
    [
        {"name": re.compile(r"^n.*x")},
        {"name": {"$regex": "^nx?y*z"}},
        {"pets": {"$elemMatch": {"legs": {"$gte": 0}, "name": {"$regex": "x"}}}},
    ],
)
def test_part_of_a_condition_that_rejects_nothing_gets_no_index(
    users: zkv.Collection, caplog: Log, filter: Any
) -> None:
    users.find_one(filter)
    (message,) = caplog.messages
    assert "add a condition" in message


@pytest.mark.parametrize("has_plain_index", [False, True])
def test_advised_index_has_the_collation_of_the_query(
    users: zkv.Collection, caplog: Log, has_plain_index: bool
) -> None:
    any_case = {"locale": "en", "strength": 2}
    if has_plain_index:
        users.create_index("name")
    users.find({"name": "N7"}, collation=any_case).to_list()
    (message,) = caplog.messages
    assert message.endswith("an index on [('name', 1)] with the query's collation would help")
    users.create_index("name", name="any_case", collation=any_case)
    assert counts(users.find({"name": "N7"}, collation=any_case).explain()) == (1, 1)


def test_pattern_under_a_collation_gets_no_index(users: zkv.Collection, caplog: Log) -> None:
    users.find({"name": {"$regex": "^n77"}}, collation={"locale": "en"}).to_list()
    (message,) = caplog.messages
    assert "add a condition" in message


def test_queries_that_need_what_they_read_are_not_logged(users: zkv.Collection, caplog: Log) -> None:
    users.find(sort="name").to_list()
    users.count_documents({"age": {"$gt": 150}})
    users.distinct("team")
    users.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$age"}}}]).to_list()
    users.find_one({"_id": {"$lt": 100}, "age": -1})
    assert caplog.messages == []


def test_large_group_points_to_reports(users: zkv.Collection, caplog: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.reading.index_gain.GROUPED_MIN", COUNT)
    group = {"$group": {"_id": "$team", "sum": {"$sum": "$age"}}}
    users.aggregate([{"$unwind": "$pets"}]).to_list()
    for stages in [{"$match": {"age": {"$gt": 0}}}, group], [{"$unwind": "$pets"}, group], [group]:
        users.aggregate(stages).to_list()
    (message,) = caplog.messages
    assert "{} before a $group; no copy answers it" in message
    assert message.endswith("; a repeated report is faster with `app.sql`: see docs/guides/reports.md")


def test_number_of_shapes_is_bounded(users: zkv.Collection, caplog: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slow_query_log, "_SHAPES_MAX", 3)
    for number in range(5):
        users.find_one({f"field{number}": 1})
    assert len(caplog.messages) == len(slow_query_log._logged) == 3
