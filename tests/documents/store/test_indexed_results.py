"""An index changes no result: random queries and writes on a collection with indexes, and on a copy without any."""

import random
from collections.abc import Callable
from datetime import datetime
from typing import Any, Literal

import bson
import pytest
from bson import Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

from tests.documents.store.raw_bson import FIELDS, document, element
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of
from zkv.documents.query import compile_sort
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.values import sort_key

Write = Callable[[DocumentStore, Namespace], Steps[dict[str, Any]]]
Writes = Literal["none", "alone", "in a transaction"]

LET = {"one": 1}
COPY = Namespace("shop", "copy")
NAN = float("nan")
SCALARS: list[Any] = [
    *(None, 0, 1, 1, 1.0, 2, 2, Int64(3), 1.5, NAN, float("-inf"), Decimal128("0.1"), 2**60 + 1, True, False),
    *("", "a", "a", "A", "b", "x", "a\0b", b"a", ObjectId(bytes(12)), datetime(2020, 1, 1), Timestamp(1, 1)),
]
ODD: list[Any] = [MinKey(), MaxKey(), {}, {"x": 1}, {"x": None}, {"x": "a"}, {"y": 1}]
SINGLE: list[Any] = [[], [1], [None], [[]], [[1]], ["a"], [{"x": 1}], [{}], {"x": []}, {"x": [2]}]  # one entry each
SEVERAL: list[Any] = [[1, 2], [0, "a", None], [[1], 2], [{"x": 1}, {"x": 2}], [{"x": 1}, {"y": 1}], [1, {"x": [1, 2]}]]
LONG = ["z" * 2_500 + end for end in "ab"]
DATA = {"scalars": ODD, "single": ODD + SINGLE, "arrays": ODD + SINGLE + SEVERAL * 2, "long": LONG * 3}
TYPES = ("number", "int", "double", "string", "null", "object", "array", "bool", "date", "undefined", "symbol", "regex")
PATHS = ("a", "a", "a", "a.x", "b", "b", "c", "_id")
INDEXES: dict[str, list[dict[str, Any]]] = {
    "plain": [{"key": {path: way}} for path, way in (("a", 1), ("a.x", 1), ("b", -1))],
    "compound": [{"key": {"a": -1, "b": 1}}, {"key": {"c": 1, "b": -1, "a": 1}}, {"key": {"b": 1, "c": 1, "a.x": -1}}],
    "sparse": [{"key": key, "sparse": True} for key in ({"a": 1}, {"a.x": 1}, {"b": 1, "c": 1})],
    "partial": [
        {"key": {"a": 1}, "partialFilterExpression": {"a": {"$exists": True}}},
        {"key": {"b": 1}, "partialFilterExpression": {"a": {"$gt": 0}}},
        {"key": {"c": 1}, "partialFilterExpression": {"a.x": {"$exists": True}}},
        {"key": {"b": 1, "a": 1}, "partialFilterExpression": {"b": {"$type": "number"}}},
    ],
    "collated": [{"key": key, "collation": {"locale": "en", "strength": 2}} for key in ({"a": 1}, {"b": 1, "a": 1})],
    "wildcard": [{"key": {"$**": 1}}, {"key": {"c": 1, "a.$**": -1}}],
}


def random_document(source: random.Random, number: int, values: list[Any]) -> bytes:
    fields = [element("a", source.choice(values)), element("b", source.choice(SCALARS)), element("c", number % 3)]
    if source.random() < 0.1:
        fields[0] = source.choice((FIELDS["symbol"], FIELDS["undefined"], element("a", Regex("a"))))
    return document(element("_id", number), *(field for field in fields if source.random() < 0.85))


def random_operators(source: random.Random, values: list[Any]) -> dict[str, Any]:
    value, compare = source.choice(values), source.choice(("$gt", "$gte", "$lt", "$lte", "$eq"))
    return source.choice(
        [
            *({"$ne": value}, {"$ne": None}, {"$nin": source.sample(values, source.randrange(4))}),
            {"$all": source.sample(values, 2)},
            *({compare: value}, {"$in": source.sample(values, 5)}, {"$exists": source.choice((True, True, 0))}),
            *({"$type": source.choice(TYPES)}, {"$type": source.sample(TYPES, 2)}, {"$not": {compare: value}}),
            {"$not": source.choice(({"$gte": 1, "$lt": value}, {"$in": [value]}, {"$exists": True}, Regex("^a")))},
        ]
    )


def random_filter(source: random.Random, values: list[Any]) -> dict[str, Any]:
    path, kind = source.choice(PATHS), source.randrange(10)
    values = [0, 1, 2, 3, None] if path == "c" else values
    if kind < 2:
        operands = [f"${path}", source.choice(({"$literal": source.choice(values)}, "$$one"))]
        compared = [{name: source.sample(operands, 2)} for name in ("$eq", "$eq", "$gt", "$gte", "$lt", "$lte")]
        compared += [{"$in": [operands[0], source.sample(SCALARS, 3)]}]
        return {"$expr": {"$and": source.sample(compared, source.randint(1, 2))}}
    condition = random_operators(source, values) | (random_operators(source, values) if kind < 4 else {})
    return {path: {"$elemMatch": source.choice((condition, {"x": condition}))} if kind == 9 else condition}


def random_query(source: random.Random, values: list[Any]) -> dict[str, Any]:
    parts = [random_filter(source, values) for _ in range(source.choice((1, 1, 2, 2, 3)))]
    return parts[0] if len(parts) == 1 else {source.choice(("$and", "$and", "$or")): parts}


def results(
    client: DocumentStore, name: Namespace, spec: dict[str, Any], options: dict[str, Any], path: str
) -> Steps[list[Any]]:
    found = yield from all_of(client.find(name, filter=spec, let=LET, **options), batch=7)
    keys = list(map(compile_sort(options["sort"]), found)) if options["sort"] else len(found)
    ids = sorted(one["_id"] for one in found)
    assert len(set(ids)) == len(ids)
    # After `$replaceWith`, the stage tests the documents of the copy, so that no interval has a part in the result.
    stages = [*([{"$replaceWith": "$$ROOT"}] if name == COPY else []), {"$match": spec}]
    piped = sorted(one["_id"] for one in (yield from all_of(client.aggregate(name, stages, let=LET))))
    if "$$one" in str(spec):
        return [keys, options["limit"] or ids, piped]
    values = (yield from client.distinct(name, path, spec)), (yield from client.distinct(name, path, {}))
    count = yield from client.count(name, spec)
    return [keys, options["limit"] or ids, piped, [list(map(sort_key, one)) for one in values], count]


def random_write(source: random.Random, values: list[Any], number: int) -> Write:
    """An update moves its documents within the indexes. Some writes store the first array of a field."""
    spec, kind = random_query(source, values), source.randrange(6)
    if kind == 0:
        statement = {"q": {"$and": [spec, {"c": number % 3}]}, "limit": 0}
        return lambda client, name: client.delete(name, [statement], let=LET)
    if kind < 3:
        change = {"$set": {"a": source.choice(values + SEVERAL)}, "$inc": {"c": 1}}
        statement = {"q": {"$and": [spec, {"c": number % 3}]}, "u": change, "multi": True}
        return lambda client, name: client.update(name, [statement], let=LET)
    documents = [random_document(source, 3 * number + one, values + SEVERAL) for one in range(3)]
    return lambda client, name: client.insert(name, documents)


def compare(
    kind: str, data: str, seed: int, queries: int, *, is_sharded: bool = False, writes: Writes = "none"
) -> None:
    source, shop, values = random.Random(f"{kind} {data} {seed}"), Shop(), SCALARS + DATA[data]
    documents = [random_document(source, number, values) for number in range(40)]
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, INDEXES[kind]))
    for name in (USERS, COPY):
        assert shop.run(shop.client.insert(name, documents)) == {"n": len(documents)}
    transaction = shop.client.begin_transaction() if writes == "in a transaction" else None
    plain = shop.client if transaction is None else transaction.store

    def run(steps: Steps[Any]) -> Any:
        return shop.run(steps if transaction is None else transaction.within(steps))

    for number in range(queries):
        spec = random_query(source, values)
        sort = dict.fromkeys(source.choice(([], [], ["a"], ["b"], ["c", "b"], ["_id"])), source.choice((1, -1)))
        limit = source.choice((0, 0, 1, 6))
        options = {"sort": sort, "limit": limit, "skip": limit and 2 * (number % 3)}
        is_collated = kind == "collated" and source.random() < 0.5
        client = plain.with_collation(INDEXES[kind][0]["collation"]) if is_collated else plain
        options |= {"sort": {}} if is_collated else {}
        path = source.choice(("c", "_id") if is_collated else PATHS)
        indexed, copied = (run(results(client, name, spec, options, path)) for name in (USERS, COPY))
        assert indexed == copied, (number, spec, options, path, is_collated)
        if writes != "none" and number % 2:
            write = random_write(source, values, len(documents) + number)
            indexed, copied = (run(write(client, name)) for name in (USERS, COPY))
            assert indexed == copied, number
            assert "writeErrors" not in indexed
    if transaction is not None:
        shop.run(transaction.commit())
    indexed, copied = (shop.run(all_of(shop.client.find(name, sort={"_id": 1}))) for name in (USERS, COPY))
    assert list(map(bson.encode, indexed)) == list(map(bson.encode, copied))


@pytest.fixture(autouse=True)
def _eager_contest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Indexes look cheap, and a query changes its plan after a few documents."""
    for name, value in {"TRIAL_ROWS": 2, "TRIAL_RESULTS": 2, "FIRST_PAGE_ROWS": 3, "SCANNED_PER_DOCUMENT": 0.5}.items():
        monkeypatch.setattr(limits, name, value)


@pytest.mark.parametrize("kind", INDEXES)
def test_some_queries_have_the_same_results(kind: str) -> None:
    compare(kind, "arrays", 0, 15)


@pytest.mark.slow
@pytest.mark.parametrize("data", DATA)
@pytest.mark.parametrize("kind", INDEXES)
def test_many_queries_have_the_same_results(kind: str, data: str) -> None:
    compare(kind, data, 1, 120)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "compound"])
def test_the_results_of_a_sharded_collection_are_the_same(kind: str) -> None:
    compare(kind, "single", 2, 40, is_sharded=True)


@pytest.mark.slow
@pytest.mark.parametrize("writes", ["alone", "in a transaction"])
@pytest.mark.parametrize("kind", INDEXES)
def test_writes_change_the_same_documents_and_later_queries_see_them(kind: str, writes: Writes) -> None:
    compare(kind, "scalars", 3, 40, writes=writes)
