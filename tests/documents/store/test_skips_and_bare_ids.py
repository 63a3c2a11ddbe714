"""A skip and a query for `_id`s use index entries alone, and have the results of the plan that reads each document."""

import random
from typing import Any

import bson
import pytest
from bson import Binary, Int64, ObjectId

from tests.documents.store.raw_bson import document, element
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of, at_each_step, rest_of, tiny_pages  # noqa: F401  a fixture
from zkv.documents.collation import fold
from zkv.documents.query import compile_sort
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.plan_comparison import Contest
from zkv.documents.store.sources import sources

IDS = {"_id": 1}
COLLATION = {"locale": "en", "strength": 2}
SCALARS: list[Any] = [None, 0, 1, 1.0, Int64(2), 3, 4.5, "a", "A", "b", [1]]
BY_A: dict[str, Any] = {"key": {"a": 1}}
BY_B_A: dict[str, Any] = {"key": {"b": 1, "a": -1}}
KINDS: dict[str, tuple[list[dict[str, Any]], list[Any]]] = {  # the indexes, and further values of `a`
    "plain": ([BY_A, BY_B_A], []),
    "compound": ([BY_B_A], []),
    "rivals": ([BY_A, BY_B_A, {"key": {"a": 1, "b": 1}}, {"key": {"c": 1, "b": 1}}], []),
    "unique": ([{"key": {"a": 1, "c": 1}, "unique": True}, BY_B_A], []),
    "multikey": ([BY_A, BY_B_A], [[], [0, 3], [1, 2, "a"], [5, 6]]),
    "long": ([BY_A, BY_B_A], ["a" * 2_500 + end for end in "abcdefgh"]),
    "sparse": ([BY_A | {"sparse": True}, BY_B_A | {"sparse": True}], []),
    "partial": ([one | {"partialFilterExpression": {"a": {"$gt": 0}}} for one in (BY_A, BY_B_A)], []),
    "collated": ([one | {"collation": COLLATION} for one in (BY_A, BY_B_A)], []),
    "wildcard": ([{"key": {"$**": 1}}], [[0, 3], {"x": 1}]),
}
OF_A: list[Any] = [1, "a", None, {"$gt": 0}, {"$gte": ""}, {"$ne": 1}, {"$gt": 0, "$lt": 3}, {"$in": [0, 3, "b"]}]
FILTERS: list[dict[str, Any]] = [
    *({}, {}, {"b": 1}, {"b": {"$in": [0, 2]}}, {"b": {"$gte": 1}}, {"b": 1, "c": {"$mod": [2, 0]}}),
    *({"$or": [{"b": 0}, {"a": {"$gt": 1}}]}, {"a": {"$exists": True}}, {"c": {"$gt": 5}, "b": 2}),
    *(other | {"a": condition} for condition in OF_A for other in ({}, {"b": {"$lt": 2}})),
]


@pytest.fixture
def fetched(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """The documents that were read by their `_id`."""
    found: list[object] = []
    read = sources.read_stored

    def recorded(opened: Any, wanted: Any) -> Any:
        found.extend(wanted)
        return read(opened, wanted)

    monkeypatch.setattr(sources, "read_stored", recorded)
    return found


def object_id(number: int) -> ObjectId:
    return ObjectId(number.to_bytes(12, "big"))


def numbered(count: int = 12, *, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [BY_A, BY_B_A]))
    shop.insert(*({"_id": object_id(one), "a": one, "b": one % 2} for one in range(count)))
    return shop


def random_document(source: random.Random, number: int, values: list[Any]) -> dict[str, Any]:
    ids = [ObjectId(source.randbytes(12)), Binary(source.randbytes(16), 4), float(number), str(number)]
    fields = {"a": source.choice(values), "b": source.randrange(3)}
    present = {name: value for name, value in fields.items() if source.random() < 0.9}
    return {"_id": source.choices(ids, (20, 5, 1, 1))[0], "c": number, **present}


def check_query(client: Any, source: random.Random) -> Steps[None]:
    """Compare a page with all matches, which a scan finds. Documents with equal sort keys can change places."""
    spec, skip, limit = source.choice(FILTERS), source.choice((0, 1, 3, 8, 20, 50)), source.choice((0, 1, 4))
    sort = dict.fromkeys(source.choice(([], ["a"], ["a"], ["b"], ["a", "_id"], ["c"])), source.choice((1, -1)))
    matches = yield from all_of(client.find(USERS, filter=spec, sort=sort, hint=IDS))
    by_id = {bson.encode({"_id": one["_id"]}): one for one in matches}
    order, collation = compile_sort(sort or {"none": 1}), client._state.collation

    def keys(documents: list[dict[str, Any]]) -> list[object]:
        return [order(one if collation is None else fold(one, collation)) for one in documents]

    stages = {"$match": spec, "$sort": sort, "$skip": skip, "$limit": limit}
    for projection in ({}, IDS):
        pipeline = [{name: value} for name, value in (stages | {"$project": projection}).items() if value]
        find = client.find(USERS, filter=spec, sort=sort, skip=skip, limit=limit, projection=projection)
        for cursor in (find, client.aggregate(USERS, pipeline)):
            found = yield from all_of(cursor, batch=3)
            page = [by_id[bson.encode(one if projection else {"_id": one["_id"]})] for one in found]
            assert projection or found == page
            assert len({one["c"] for one in page}) == len(page)
            assert keys(page) == keys(matches[skip:][: limit or None]), (spec, sort, skip, limit)


def compare(kind: str, seed: int, queries: int) -> None:
    """An odd seed has a sharded collection. The last half of the queries is in a transaction that also writes."""
    source, shop, (indexes, values) = random.Random(f"{kind} {seed}"), Shop(), KINDS[kind]
    values = SCALARS + values
    shop.run(shop.client.create_collection(USERS, is_sharded=seed % 2 == 1))
    shop.run(shop.client.create_indexes(USERS, indexes))
    assert shop.insert(*(random_document(source, number, values) for number in range(40))) == {"n": 40}

    def check(client: Any) -> Steps[None]:
        is_collated = kind == "collated" and source.random() < 0.7
        return check_query(client.with_collation(COLLATION) if is_collated else client, source)

    for _ in range(queries // 2):
        shop.run(check(shop.client))
    transaction = shop.client.begin_transaction()
    store = transaction.store
    for number in range(40, 40 + queries // 2):
        for steps in (
            store.insert(USERS, [random_document(source, number, values)]),
            store.update(USERS, [{"q": {"c": source.randrange(number)}, "u": {"$set": {"a": source.choice(values)}}}]),
            store.delete(USERS, [{"q": {"c": source.randrange(number)}, "limit": 1}]),
            check(store),
        ):
            shop.run(transaction.within(steps))
    shop.run(transaction.commit())


@pytest.fixture
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = {"TRIAL_ROWS": 2, "TRIAL_RESULTS": 2, "FIRST_PAGE_ROWS": 3, "PAGE_ROWS": 5, "MERGE_PAGE_ROWS": 1}
    for name, value in (sizes | {"SCANNED_PER_DOCUMENT": 0.5}).items():
        monkeypatch.setattr(limits, name, value)


@pytest.mark.usefixtures("_small_pages")
@pytest.mark.parametrize("kind", KINDS)
def test_some_pages_equal_those_of_a_scan(kind: str) -> None:
    compare(kind, 0, 12)


@pytest.mark.slow
@pytest.mark.usefixtures("_small_pages")
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("kind", KINDS)
def test_many_pages_equal_those_of_a_scan(kind: str, seed: int) -> None:
    compare(kind, seed, 80)


@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("spec", [{}, {"b": 1}, {"b": {"$in": [0, 1]}}])
def test_a_late_page_reads_only_its_documents(spec: dict[str, Any], is_sharded: bool, fetched: list[object]) -> None:
    shop = numbered(300, is_sharded=is_sharded)
    page = shop.find(spec, sort={"a": -1}, hint=IDS)[120:125]
    stages = [{"$match": spec}, {"$sort": {"a": -1}}, {"$skip": 120}, {"$limit": 5}]
    assert shop.find(spec, sort={"a": -1}, skip=120, limit=5) == page
    assert shop.run(all_of(shop.client.aggregate(USERS, stages))) == page
    assert len(fetched) == 10
    fetched.clear()
    ids = [{"_id": one["_id"]} for one in page]
    assert shop.find(spec, sort={"a": -1}, skip=120, limit=5, projection=IDS) == ids
    for last, wanted in (({"$project": IDS}, ids), ({"$group": {"_id": "$_id"}}, sorted(ids, key=str))):
        assert shop.run(all_of(shop.client.aggregate(USERS, [*stages, last]))) == wanted
    assert not fetched


@pytest.mark.parametrize("is_sharded", [False, True])
def test_pages_with_equal_sort_keys_have_each_document_once(is_sharded: bool) -> None:
    shop = numbered(100, is_sharded=is_sharded)
    pages = [one for skip in range(0, 100, 3) for one in shop.find(sort={"b": 1}, skip=skip, limit=3)]
    assert pages == shop.find(sort={"b": 1})


@pytest.mark.parametrize("size", [2, 25])
@pytest.mark.parametrize(
    "spec", [{}, {"b": 1}, {"b": 1, "c": None}, {"b": {"$in": [0, 1]}}, {"$or": [{"a": {"$lt": 30}}, {"b": 1}]}]
)
def test_unsorted_pages_of_a_sharded_collection_have_each_document_once(spec: dict[str, Any], size: int) -> None:
    shop = numbered(60, is_sharded=True)
    found = [one["a"] for skip in range(0, 60, size) for one in shop.find(spec, skip=skip, limit=size)]
    assert sorted(found) == sorted(one["a"] for one in shop.find(spec))


@pytest.mark.usefixtures("tiny_pages")
def test_a_skip_keeps_the_order_of_long_values() -> None:
    shop = numbered(3)
    shop.insert(*({"a": text} for text in [*("a" * 2_500 + end for end in "abcdef"), *"bcdefg"]))
    ids = shop.find(sort={"a": 1}, projection=IDS, hint=IDS)
    for skip in range(len(ids) + 2):
        assert shop.find(sort={"a": 1}, skip=skip, projection=IDS) == ids[skip:]


def test_each_id_keeps_its_bytes() -> None:
    shop = numbered(0)
    values = [object_id(1), b"", *(Binary(bytes(16), kind) for kind in (0, 2, 3, 4, 128)), 1, 2.0, Int64(3), "a"]
    fields = [*(element("_id", one) for one in values), b"\x0e" + element("_id", "symbol")[1:]]
    for number, field in enumerate(fields):
        shop.run(shop.client.insert(USERS, [document(field, element("a", number))]))
        cursor = shop.run(shop.client.find(USERS, filter={"a": number}, projection=IDS))
        assert shop.run(cursor.next_batch(5)) == [document(field)]


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("pages", range(1, 6))
def test_a_change_of_the_plan_keeps_the_skip(pages: int, monkeypatch: pytest.MonkeyPatch) -> None:
    shop = numbered()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"b": 1, "c": 1}}]))
    due = [True, *[False] * pages]

    def change(contest: Contest) -> Steps[bool]:
        contest._leader = 1 - contest._leader
        yield from ()
        return True

    monkeypatch.setattr(Contest, "is_due", property(lambda _: bool(due) and due.pop()))
    monkeypatch.setattr(Contest, "review", change)
    found = shop.find(sort={"b": 1}, skip=3, limit=20, batch=1)
    assert not due
    assert [one["b"] for one in found] == [0] * 3 + [1] * 6
    assert len({one["a"] for one in found}) == 9


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("projection", [{}, IDS])
@pytest.mark.parametrize("write", ["first array", "move", "drop"])
def test_a_page_beside_a_write_shows_one_moment(write: str, projection: dict[str, Any], is_sharded: bool) -> None:
    query = {"filter": {"a": {"$ne": 0}}, "sort": {"a": 1}, "skip": 6, "projection": projection}
    before = numbered().find(**query)
    for shop, running in at_each_step(
        lambda: numbered(is_sharded=is_sharded), lambda shop: all_of(shop.client.find(USERS, **query))
    ):
        other = shop.new_client()
        writes = {
            "first array": other.insert(USERS, [{"a": [0, 5.5]}]),
            "move": other.update(USERS, [{"q": {"a": 1}, "u": {"$set": {"a": 9.5}}}]),
            "drop": other.drop_indexes(USERS, "a_1"),
        }
        shop.run(writes[write])
        shop.run(other.collect_garbage())
        assert running.finish() in (before, shop.find(**query))


@pytest.mark.usefixtures("tiny_pages")
def test_a_cursor_of_ids_reads_documents_once_its_index_is_multikey() -> None:
    shop = numbered()
    cursor = shop.run(shop.client.find(USERS, filter={"a": {"$ne": 0}}, projection=IDS, hint="a_1"))
    shop.run(cursor.next_batch(2))
    shop.run(shop.new_client().insert(USERS, [{"a": [0, 9.5]}]))
    assert shop.run(rest_of(cursor)) == [{"_id": object_id(one)} for one in range(3, 12)]
