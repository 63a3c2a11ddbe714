"""The nodes count and skip index entries only where each stands for one match (rule 116)."""

import random
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS

from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from tests.documents.store.stepping import all_of, at_each_step
from zkv.core.client.scan import ScanPage, ScanWindow
from zkv.documents.store.layout import limits
from zkv.documents.store.operations.counts import count
from zkv.documents.store.reading.query import Query

Document = dict[str, Any]
VALUES: list[Any] = [None, 1, 2, 2.5, 3, "", "a", "a\0", "ab", "b"]
KINDS: dict[str, tuple[Document, list[Any]]] = {  # the options of the index, and further values
    "plain": ({}, []),
    "unique": ({"unique": True}, []),
    "multikey": ({}, [[], [1, 2], [1, 1], ["a", "ab", 3]]),
    "long": ({}, ["a" * 2_500 + "x", "a" * 2_500 + "y"]),
    "sparse": ({"sparse": True}, []),
}


@pytest.fixture(autouse=True)
def tiny_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.limits.TALLY_ROWS_MAX", 3)
    monkeypatch.setattr(limits, "TALLIED_SKIP_MIN", 1)


def tallies_of(shop: Shop) -> list[Any]:
    """A list that gets each further request for a tally."""
    page, seen = shop.memory.page, []

    def noting(window: ScanWindow) -> ScanPage:
        if window.passed_max:
            seen.append(window)
        return page(window)

    shop.memory.page = noting
    return seen


def drawn_filter(draw: random.Random) -> Document:
    one, other = draw.choices(VALUES, k=2)
    conditions = [one, one, {"$gte": one}, {"$lt": one}, {"$in": [one, other]}, {"$gt": one, "$lte": other}]
    first, second = ({name: draw.choice(conditions)} for name in "ab")
    return draw.choice([first, first, first | second, {"$or": [first, {"a": {"$gte": other}}]}])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 8))])
def test_drawn_counts_and_skips_agree_with_a_scan(kind: str, seed: int) -> None:
    draw, shop, (options, more) = random.Random(f"{kind} {seed}"), Shop(), KINDS[kind]
    shop.run(shop.client.create_collection(USERS, is_sharded=seed % 4 == 3))
    key = {path: draw.choice([1, -1]) for path in "abn"}
    shop.run(shop.client.create_indexes(USERS, [{"key": key, **options}]))
    special = draw.choice("ab") if seed else "a"
    documents = [{name: draw.choice(VALUES + more * (name == special)) for name in "ab"} for _ in range(40)]
    shop.insert(*[{"_id": n, "n": n, **one} for n, one in enumerate(documents)])
    tallies = tallies_of(shop)
    for _ in range(60 if seed else 15):
        spec, skip, way = drawn_filter(draw), draw.randrange(12), draw.choice([1, -1])
        wanted = len(shop.find(spec, hint={"_id": 1}))
        assert shop.run(shop.client.count(USERS, filter=spec)) == wanted, spec
        assert shop.run(shop.client.count(USERS, filter=spec, skip=skip, limit=4)) == min(max(wanted - skip, 0), 4)
        page = {"sort": {path: way * order for path, order in key.items()}, "skip": skip, "limit": 4}
        assert shop.find(spec, **page) == shop.find(spec, **page, hint={"_id": 1}), (spec, page)
        assert shop.find(spec, skip=skip, limit=4) == shop.find(spec, limit=skip + 4)[skip:], (spec, skip)
    assert tallies or (kind == "multikey" and special == "b")


@pytest.mark.rule(116)
@pytest.mark.parametrize(
    ("spec", "found", "is_tallied"),
    [({"tags": "a"}, 9, True), ({"tags": "a", "n": {"$gt": 5}}, 3, True), ({"tags": {"$gte": "a"}}, 9, False)],
)
def test_an_index_of_arrays_is_tallied_only_for_one_element(spec: Document, found: int, is_tallied: bool) -> None:
    shop = shop_with([{"tags": ["a", "ab", "b"], "n": n} for n in range(9)], {"tags": 1, "n": 1})
    tallies = tallies_of(shop)
    assert (shop.run(shop.client.count(USERS, filter=spec)), bool(tallies)) == (found, is_tallied)


def numbers() -> Shop:
    return shop_with([{"_id": n, "a": n} for n in range(9)], {"a": 1})


@pytest.mark.rule(116)
def test_a_count_notices_an_array_that_arrives_meanwhile() -> None:
    for shop, running in at_each_step(numbers, lambda shop: shop.client.count(USERS, filter={"a": {"$gte": 0}})):
        shop.run(shop.new_client().insert(USERS, [{"a": [20, 21, 22]}]))
        assert running.finish() in (9, 10)


def test_a_skip_notices_an_array_that_arrives_meanwhile() -> None:
    page = {"filter": {"a": {"$gte": 0}}, "sort": {"a": 1}, "skip": 7, "limit": 1}
    for shop, running in at_each_step(numbers, lambda shop: all_of(shop.client.find(USERS, **page))):
        shop.run(shop.new_client().insert(USERS, [{"a": [4.1, 4.2, 4.3]}]))
        assert ids_of(running.finish()) in ([7], [6])


@pytest.mark.parametrize("moment_rows", [1, 900])
def test_a_count_meets_a_document_that_moves_back_once(monkeypatch: pytest.MonkeyPatch, moment_rows: int) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", moment_rows)
    for shop, running in at_each_step(numbers, lambda shop: shop.client.count(USERS, filter={"a": {"$gte": 0}})):
        shop.run(shop.new_client().update(USERS, [{"q": {"_id": 8}, "u": {"a": 0.5}}]))
        assert running.finish() == 9


def test_a_transaction_counts_its_own_writes() -> None:
    shop = numbers()
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.insert(USERS, [{"a": 20}])))
    assert shop.run(transaction.within(transaction.store.count(USERS, filter={"a": {"$gte": 0}}))) == 10


def test_a_collection_with_expired_documents_is_counted_without_them() -> None:
    shop = numbers()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}, "expireAfterSeconds": 1}]))
    shop.insert({"a": 20, "at": DatetimeMS(0)})
    hiding = shop.client._state._replace(hides_expired=True)
    assert shop.run(count(hiding, USERS, Query({"a": {"$gte": 0}}))) == 9


def test_a_cursor_that_can_outlast_its_index_skips_by_ids() -> None:
    shop = numbers()
    tallies, page = tallies_of(shop), {"sort": {"a": 1}, "skip": 4, "limit": 4}
    assert (ids_of(shop.find({}, batch=2, **page)), tallies) == ([4, 5, 6, 7], [])
    assert (ids_of(shop.find({}, batch=4, **page)), len(tallies) > 0) == ([4, 5, 6, 7], True)


@pytest.mark.parametrize(
    ("stages", "result"),
    [([{"$count": "n"}], {"n": 8}), ([{"$sort": {"a": -1}}, {"$skip": 5}, {"$limit": 1}], {"_id": 3, "a": 3})],
)
def test_a_pipeline_counts_and_skips_at_the_nodes(stages: list[Document], result: Document) -> None:
    shop = numbers()
    tallies = tallies_of(shop)
    assert shop.run(all_of(shop.client.aggregate(USERS, [{"$match": {"a": {"$gt": 0}}}, *stages]))) == [result]
    assert tallies
