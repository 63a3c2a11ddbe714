"""What queries read if several plans fit them, or if an index has only the complement of their condition."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of, at_each_step, rest_of
from zkv.documents.errors import Code
from zkv.documents.store.layout import limits

COUNT = 200
JOIN = {"$lookup": {"from": "users", "localField": "at", "foreignField": "_id", "as": "joined"}}
# `tenant` looks better by its form, and the range of `at` is too long for the first probe. Its first document matches.
MISLEADING = {"tenant": 0, "at": {"$gte": 0, "$lt": 40}, "note": {"$in": [0, 38]}}


@pytest.fixture(autouse=True)
def _short_trials(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"TRIAL_ROWS": 10, "FIRST_PAGE_ROWS": 10, "TRIAL_RESULTS": 2}.items():
        monkeypatch.setattr(limits, name, value)


def user(number: int) -> dict[str, Any]:
    rare = {"state": "done"} if number % 50 else {"state": "open", "token": "t"}
    return {"_id": number, "tenant": 0, "at": number, "note": number, "tags": ["all", number], **rare}


def users(*keys: dict[str, int], count: int = COUNT, **options: Any) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": key, **options} for key in keys or ({"tenant": 1}, {"at": 1})]))
    shop.insert(*map(user, range(count)))
    return shop


def explained(shop: Shop, command: str = "find", **fields: Any) -> dict[str, Any]:
    found = shop.run(shop.client.explain(USERS, {command: "users", **fields}, executes=True))
    return found["stages"][0]["$cursor"] if "stages" in found else found


def examined(shop: Shop, command: str = "find", **fields: Any) -> int:
    return explained(shop, command, **fields)["executionStats"]["totalDocsExamined"]


def ids_of(found: list[dict[str, Any]]) -> list[int]:
    return [one["_id"] for one in found]


def test_negations_types_and_expressions_use_indexes() -> None:
    shop = users({"state": 1}, {"at": 1})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"token": 1}, "sparse": True}]))
    for spec in (
        *({"state": one} for one in ({"$ne": "done"}, {"$nin": ["done", "x"]}, {"$not": {"$lt": "e"}})),
        *({"token": one} for one in ({"$ne": None}, {"$exists": True}, {"$type": "string"})),
        *({"$expr": one} for one in ({"$eq": ["open", "$state"]}, {"$lt": ["$at", 4]}, {"$lt": ["$_id", 4]})),
    ):
        assert examined(shop, filter=spec) == examined(shop, "aggregate", pipeline=[{"$match": spec}]) == 4, spec
    assert examined(shop, filter={"$expr": {"$eq": ["$at", "$$at"]}}, let={"at": 3}) == 1
    assert examined(shop, "count", query={"state": {"$ne": "open"}}) == 0
    assert examined(shop, "count", query={"state": {"$all": ["open"]}}) == 0
    assert explained(shop, filter={"at": {"$ne": 1}})["queryPlanner"]["winningPlan"]["stage"] == "COLLSCAN"


@pytest.mark.parametrize(("value", "condition"), [("", {"$lt": ""}), (True, {"$gt": True}), (False, {"$lt": False})])
def test_nothing_is_counted_beyond_the_end_of_a_type(value: object, condition: dict[str, Any]) -> None:
    shop = users(count=1)
    shop.insert({"at": value})
    assert shop.run(shop.client.count(USERS, {"at": condition})) == 0


@pytest.mark.parametrize("direction", [1, -1])
def test_a_count_is_right_if_only_the_fields_together_are_too_long_for_an_entry(direction: int) -> None:
    shop, text = users({"state": 1, "note": direction}, count=1), "語" * 400
    shop.insert(*[{"state": text, "note": note} for note in ("a", text[:-1] + "a", text, text + "a", "\uffff")])
    conditions = {"$ne": text}, {"$gt": text}, {"$lt": text}, {"$not": {"$gte": text}}, {"$gt": text, "$lt": "\uffff"}
    assert [shop.run(shop.client.count(USERS, {"state": text, "note": one})) for one in conditions] == [4, 2, 2, 2, 1]


def test_each_command_takes_the_narrow_index() -> None:
    shop, spec = users(), {"tenant": 0, "at": {"$gte": 150, "$lt": 153}}
    planner = explained(shop, filter=spec)["queryPlanner"]
    plans = [planner["winningPlan"], *planner["rejectedPlans"]]
    assert [plan["inputStage"]["indexName"] for plan in plans] == ["at_1", "tenant_1"]
    assert examined(shop, "count", query=spec) == examined(shop, "aggregate", pipeline=[{"$match": spec}]) == 3
    statement = {"q": spec, "u": {"$set": {"note": 1}}, "multi": True}
    for write in (lambda one: one.update(USERS, [statement]), lambda one: one.delete(USERS, [{"q": spec, "limit": 0}])):
        before = shop.memory.requests
        assert shop.run(write(shop.new_client()))["n"] == 3
        assert shop.memory.requests - before < 15


@pytest.mark.parametrize(
    ("keys", "query"),
    [
        ([{"tenant": 1}, {"at": 1}], {"filter": {"tenant": 0}, "sort": {"at": -1}, "limit": 3}),
        ([{"tenant": 1}], {"filter": {"tenant": 0, "_id": {"$gt": COUNT - 4}}}),
        ([{"tags": 1}], {"filter": {"tags": {"$all": ["all", 150]}}}),
        ([{"$**": 1}], {"filter": {"tenant": 0, "at": {"$gt": COUNT - 4}}}),
        ([{"at": 1, "state": 1}], {"filter": {"at": {"$gte": 0}, "state": "open"}}),
        ([{"state": 1, "at": 1}], {"filter": {"state": {"$gt": ""}}, "sort": {"at": -1}, "limit": 3}),
    ],
)
def test_a_query_with_few_results_reads_few_documents(keys: list[dict[str, int]], query: dict[str, Any]) -> None:
    assert examined(users(*keys), **query) < COUNT // 5


@pytest.mark.parametrize("other", [{"state": {"$ne": "done"}}, {"tenant": 0, "at": {"$lt": 4}}])
def test_a_union_with_a_long_range_of_ids_reads_little_else(other: dict[str, Any]) -> None:
    shop = users({"tenant": 1}, {"at": 1}, {"state": 1})
    assert examined(shop, filter={"$or": [{"_id": {"$gt": COUNT - 41}}, other]}) < 40 + 2 * limits.TRIAL_ROWS


def test_a_union_counts_by_entries_if_one_branch_includes_the_other() -> None:
    assert examined(users(), "count", query={"$or": [{"at": {"$ne": 0}}, {"at": 20}]}) == 0


def test_a_winner_is_remembered_until_it_is_much_worse() -> None:
    shop = users({"state": 1}, {"at": 1})
    narrow = {"state": "done", "at": {"$gte": 7, "$lt": 9}}
    first, second = (shop.requests_of(lambda: shop.find(narrow)) for _ in range(2))
    assert first > second == shop.requests_of(lambda: shop.find(narrow, hint="at_1"))
    wide = {"state": "open", "at": {"$gte": 0, "$lt": COUNT}}
    assert [examined(shop, filter=wide) for _ in range(2)] == [limits.TRIAL_ROWS + 4, 4]


@pytest.mark.rule(44)
@pytest.mark.parametrize("sort", [{}, {"_id": 1}, {"at": -1}])
def test_another_plan_continues_a_cursor(sort: dict[str, int]) -> None:
    shop = users()
    assert ids_of(shop.find(MISLEADING, sort=sort, batch=1)) == [0, 38][:: sort.get("at", 1)]
    assert ids_of(users().find(MISLEADING, sort=sort, skip=1, limit=1)) == [0 if "at" in sort else 38]
    assert examined(users(), filter=MISLEADING, sort=sort) < COUNT // 2


@pytest.mark.rule(44)
def test_the_drop_of_a_rival_index_omits_no_document() -> None:
    shop = users()
    cursor = shop.run(shop.client.find(USERS, filter=MISLEADING))
    assert len(shop.run(cursor.next_batch(1))) == 1
    shop.run(shop.new_client().drop_indexes(USERS, "at_1"))
    assert ids_of(shop.run(rest_of(cursor))) == [38]


@pytest.mark.slow
def test_a_query_that_changes_its_plan_is_whole_or_fails_when_an_index_goes() -> None:
    for name in ("at_1", "tenant_1"):
        for shop, running in at_each_step(users, lambda shop: all_of(shop.client.find(USERS, filter=MISLEADING), 1)):
            shop.run(shop.new_client().drop_indexes(USERS, name))
            assert running.finish() in ([user(0), user(38)], Code.QueryPlanKilled)


def test_probes_cause_no_conflict_and_a_transaction_sees_its_writes() -> None:
    shop, spec = users(), {"tenant": 0, "at": {"$gte": 100, "$lt": 130}}
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.insert(USERS, [user(100) | {"_id": -1}])))
    assert len(shop.run(transaction.within(all_of(transaction.store.find(USERS, filter=spec))))) == 31
    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}]))["n"] == 1
    assert shop.run(transaction.within(transaction.store.count(USERS, spec))) == 31
    shop.run(transaction.commit())
    assert len(shop.find(spec)) == 31


def test_distinct_reads_one_document_for_each_value() -> None:
    shop = users({"state": 1}, {"tenant": 1, "state": -1})
    assert examined(shop, "distinct", key="state") == examined(shop, "distinct", key="state", query={"tenant": 0}) == 2


def test_distinct_keeps_a_value_whose_first_document_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ATTEMPTS", 1)
    for shop, running in at_each_step(
        lambda: users({"state": 1}, count=51), lambda s: s.client.distinct(USERS, "state")
    ):
        shop.run(shop.new_client().update(USERS, [{"q": {"_id": 0}, "u": {"$set": {"state": "done"}}}]))
        assert running.finish() == ["done", "open"]


@pytest.mark.parametrize(
    ("stages", "read"),
    [
        ([{"$sort": {"at": -1}}, {"$skip": 1}, {"$limit": 2}], 2),
        (
            [
                {"$set": {"n": {"$size": "$joined"}}},
                {"$match": {"at": {"$gt": 9}}},
                {"$sort": {"at": 1}},
                {"$limit": 2},
            ],
            2,
        ),
        ([{"$sort": {"joined.at": -1}}, {"$limit": 2}], 30),
        ([{"$set": {"at": {"$multiply": ["$at", -1]}}}, {"$sort": {"at": 1}}, {"$limit": 2}], 30),
        ([{"$match": {"joined.state": "done"}}, {"$sort": {"at": -1}}, {"$limit": 2}], 10),
        ([{"$unwind": "$tags"}, {"$match": {"tags": {"$gt": 5}}}, {"$sort": {"at": 1}}, {"$limit": 2}], 10),
    ],
)
def test_a_sort_and_a_limit_precede_a_join_where_that_is_safe(stages: list[dict[str, Any]], read: int) -> None:
    shop = users(count=30)
    pipelines = [JOIN, *stages], [JOIN, {"$replaceWith": "$$ROOT"}, *stages]
    moved, unmoved = (shop.run(all_of(shop.client.aggregate(USERS, one))) for one in pipelines)
    assert moved == unmoved
    assert len(moved) == 2
    assert examined(shop, "aggregate", pipeline=pipelines[0]) == read
