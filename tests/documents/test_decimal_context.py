"""The caller's decimal context changes no result of the store."""

import decimal
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial
from itertools import product
from typing import Any

import pytest
from bson import Decimal128, Int64, encode
from pydantic import BaseModel

import zkv
from tests.client.memory_databases import blocking_database
from tests.documents.store.shop import Shop
from zkv.client.memoize.arguments import written
from zkv.documents.expressions.compiler import OPERATORS
from zkv.documents.values import encode_key
from zkv.documents.values.keys import decoded_key

SIGNALS = list(decimal.DefaultContext.traps)
CONTEXTS = {
    "all traps": decimal.Context(2, decimal.ROUND_UP, -2, 2, capitals=0, clamp=1, traps=SIGNALS),
    "no traps": decimal.Context(2, decimal.ROUND_DOWN, -2, 2, capitals=0, traps=[]),
}
TEXTS = ("0.1", "-1234.565", "12E+30", "1E-6000", "NaN", "-Infinity")
NUMBERS = [2, Int64(123_456), 0.1, -1234.565, float("inf"), float("nan"), *map(Decimal128, TEXTS)]
DOCUMENTS = [{"_id": id, "a": a, "b": b} for id, (a, b) in enumerate(product(NUMBERS, repeat=2))]
PLACES = [{"a": a, "b": 2} for a in NUMBERS]
Calls = Callable[[zkv.Database], Iterator[Callable[[], Any]]]


class Price(BaseModel):
    id: Decimal
    amount: Decimal
    weight: float = 0.5
    parts: dict[Decimal, int] = {}


def expressions(base: zkv.Database) -> Iterator[Callable[[], Any]]:
    def each_pair(expression: Any, documents: list[Any]) -> Any:
        return [outcome(partial(run, one, expression)) for one in documents]

    def run(document: Any, expression: Any) -> Any:
        return base.one.aggregate([{"$replaceWith": document}, {"$project": {"x": expression}}]).to_list()

    base.one.insert_one({})
    for name in sorted(OPERATORS.keys() - {"$rand"}):
        for operands, documents in ((["$a"], DOCUMENTS[:: len(NUMBERS)]), (["$a", "$b"], DOCUMENTS[::5] + PLACES)):
            if isinstance(outcome(partial(run, DOCUMENTS[0], {name: operands})), bytes):  # it takes such numbers
                yield partial(each_pair, {name: operands}, documents)


def queries(base: zkv.Database) -> Iterator[Callable[[], Any]]:
    things = base.things
    things.insert_many(DOCUMENTS[:: len(NUMBERS) - 1])
    for _ in range(2):
        yield things.find(sort={"a": 1, "_id": 1}).to_list
        yield partial(things.distinct, "a")
        for number in NUMBERS:
            for test in ({"$eq": number}, {"$gt": number, "$lte": 1e40}, {"$in": [number, 0.5]}, {"$mod": [number, 0]}):
                yield partial(things.count_documents, {"a": test})
            for keyword in ("minimum", "multipleOf"):
                yield partial(things.count_documents, {"$jsonSchema": {"properties": {"a": {keyword: number}}}})
        things.create_index("a")
    for number, name in product(NUMBERS, ("$inc", "$mul", "$min", "$max")):
        yield partial(things.find_one_and_update, {"_id": 0}, {"$set": {"a": NUMBERS[7]}})
        yield partial(things.find_one_and_update, {"_id": 0}, {name: {"a": number}})
    for number in NUMBERS:
        yield lambda number=number: repr(decoded_key(encode_key(number))).upper()


def pipelines(base: zkv.Database) -> Iterator[Callable[[], Any]]:
    def run(*stages: Any) -> Any:
        return base.things.aggregate(stages).to_list()

    base.things.insert_many([{"_id": id, "a": a} for id, a in enumerate(NUMBERS[:4] + NUMBERS[6:9])])
    for name in ("$sum", "$avg", "$min", "$max", "$stdDevPop"):
        yield partial(run, {"$group": {"_id": 0, "x": {name: "$a"}}})
        output = {"x": {name: "$a", "window": {"range": [Decimal128("-0.25"), 1.5]}}}
        yield partial(run, {"$setWindowFields": {"sortBy": {"a": 1}, "output": output}})
    output = {"x": {"$expMovingAvg": {"input": "$a", "alpha": 0.3}}}
    yield partial(run, {"$setWindowFields": {"sortBy": {"a": 1}, "output": output}})
    yield partial(run, {"$bucket": {"groupBy": "$a", "boundaries": [-0.5, Decimal128("0.2"), 9.5], "default": "-"}})
    yield partial(run, {"$bucketAuto": {"groupBy": "$a", "buckets": 3}})


def models(base: zkv.Database) -> Iterator[Callable[[], Any]]:
    def found(filter: Any) -> Any:
        return [[*map(Decimal128, (one.id, one.amount, *one.parts))] for one in prices.find(filter, sort={"amount": 1})]

    prices = base.collection("prices", Price, indexes=["amount", "weight"])
    prices.raw.insert_many(
        [{"_id": "1E+3", "amount": 0.1, "weight": Decimal128("0.1")}, {"_id": 2, "amount": "12.345"}]
    )
    yield lambda: bool(prices.insert_one(Price(id=Decimal(3), amount=Decimal("1234.565"), parts={Decimal("1E+3"): 1})))
    yield lambda: prices.update_many({}, {"$inc": {"amount": Decimal("0.001")}}).modified_count
    for filter in ({"id": Decimal("1E+3")}, {"amount": {"$gte": 0.1}}, {"weight": {"$lte": 0.1}}, {"amount": "text"}):
        yield partial(found, filter)
    yield prices.raw.find().to_list
    yield partial(written, Decimal("1E+3"))


def outcome(call: Callable[[], Any]) -> Any:
    try:
        return encode({"": call()})
    except zkv.ZkvError as error:
        return f"{type(error).__name__} {getattr(error, 'code', '')}"


@pytest.mark.parametrize("calls", [pytest.param(expressions, marks=pytest.mark.slow), queries, pipelines, models])
def test_results_are_those_of_the_default_context(calls: Calls) -> None:
    expected = list(map(outcome, calls(blocking_database(Shop()))))
    for name, context in CONTEXTS.items():
        with decimal.localcontext(context):
            for call, result in zip(calls(blocking_database(Shop())), expected, strict=True):
                assert outcome(call) == result, (name, call)
