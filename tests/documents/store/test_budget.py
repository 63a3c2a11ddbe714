"""A query has a budget of time and memory, and leaves the event loop to others."""

import asyncio
import gc
import threading
from collections.abc import Iterator
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.time_slices import ENDLESS, Operation, loop, run, update
from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.meter import held_bytes, ordered
from zkv.documents.regex import pattern
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Timeout
from zkv.net import machine

MIB = 1024 * 1024
NUMBERS = list(range(2_000))


DOUBLED = {"$reduce": {"input": {"$range": [0, 60]}, "initialValue": 1, "in": ["$$value", "$$value"]}}
LARGE = {"$range": ["$n", 10_000]}  # 400 kB
UNWINDS = [stage for name in "xyz" for stage in ({"$set": {name: "$a"}}, {"$unwind": f"${name}"})]


def results(begin: Steps[Any]) -> Steps[list[dict[str, Any]]]:
    cursor = yield from begin
    found: list[bytes] = []
    while not cursor.is_exhausted:
        found += yield from cursor.next_batch(1_000)
    return [bson.decode(content) for content in found]


def find(**query: Any) -> Operation:
    return lambda shop: results(shop.client.find(USERS, **query))


def aggregate(*stages: Any) -> Operation:
    return lambda shop: results(shop.client.aggregate(USERS, list(stages)))


def validated(validator: Any) -> Operation:
    def steps(shop: Shop) -> Steps[Any]:
        yield from shop.client.modify_collection(USERS, {"validator": validator})
        return (yield from update({"$set": {"n": 2}})(shop))

    return steps


def watched(shop: Shop) -> Steps[Any]:
    stream = yield from shop.client.watch("shop", "users", [{"$changeStream": {}}, {"$match": {"$expr": ENDLESS}}])
    yield from shop.client.insert(USERS, [{"_id": 2}])
    return (yield from stream.next_batch(1, wait_ms=1))


def dropped_indexes(shop: Shop) -> Steps[Any]:
    yield from shop.client.create_indexes(USERS, [{"key": {"n": 1}}])
    return (yield from shop.client.drop_indexes(USERS, ["n_1"] * 10_000))


def joined(inner: list[Any]) -> Any:
    return {"$lookup": {"from": "users", "let": {"n": "$n"}, "pipeline": inner, "as": "j"}}


def window(output: Any) -> Any:
    return {"$setWindowFields": {"sortBy": {"x": 1}, "output": {"w": output}}}


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    """Slices are counted in steps. The collector is off: memory must be free as soon as an operation ends."""
    monkeypatch.setattr(machine, "monotonic_s", lambda: 0.0)
    monkeypatch.setattr(limits, "SLICE_STEPS", 200)
    shop = Shop()
    shop.insert({"_id": 1, "n": 1, "a": NUMBERS, "text": "a" * 400_000})
    gc.disable()
    yield shop
    gc.enable()


LONG: dict[str, Operation] = {
    "filter": find(filter={"$expr": ENDLESS}),
    "projection": find(projection={"n": ENDLESS}),
    "let": find(let={"n": ENDLESS}),
    "pipeline update": update([{"$set": {"n": ENDLESS}}]),
    "update of many": update([{"$set": {"n": ENDLESS}}], {"n": 1}, multi=True),
    "validator": validated({"$expr": ENDLESS}),
    "change stream": watched,
    "$out": aggregate({"$set": {"n": ENDLESS}}, {"$out": "other"}),
    "$unwind": aggregate(*UNWINDS, {"$count": "n"}),
    "$facet": aggregate({"$facet": {"f": [*UNWINDS, {"$count": "n"}]}}),
    "$lookup": aggregate(*UNWINDS[:2], joined([*UNWINDS[:2], {"$count": "n"}]), {"$count": "n"}),
    "window": aggregate(*UNWINDS[:2], {"$project": {"x": 1}}, window({"$sum": 1, "window": {"documents": [-999, 0]}})),
    "comparison": aggregate({"$set": {"n": {"$eq": [DOUBLED, 1]}}}),
    "$all": find(filter={"a": {"$all": NUMBERS[::-1]}}),
    "$elemMatch": find(filter={"$or": [{"a": {"$elemMatch": {"$lt": -number}}} for number in range(300)]}),
    "$pull": update({"$pull": {"a": {"$all": [{"$elemMatch": {"b": 1}}] * 9}}}),
    "dropped indexes": dropped_indexes,
    "patterns": find(filter={"text": {"$in": [bson.Regex(f"a*[b{number}]") for number in range(60)]}}),
    "schema": find(filter={"$jsonSchema": {"properties": {"a": {"items": {"allOf": [{}] * 500}}}}}),
}


@pytest.mark.parametrize("name", LONG)
@pytest.mark.slow
def test_long_computation_pauses_and_ends_at_its_time_limit(shop: Shop, name: str) -> None:
    with pytest.raises(Timeout):
        asyncio.run(run(shop, LONG[name], slices=8))
    assert shop.find({"n": 1}, projection={"_id": 1}) == [{"_id": 1}]


@pytest.mark.slow
def test_short_operations_end_beside_many_endless_ones(shop: Shop) -> None:
    async def scene() -> None:
        endless = [LONG["filter"], LONG["pipeline update"]] * 30  # these update the same document as the short one
        tasks = [asyncio.create_task(run(shop, operation)) for operation in endless]
        assert await run(shop, update({"$inc": {"n": 1}})) == {"n": 1, "nModified": 1}
        assert await run(shop, aggregate({"$project": {"_id": 0, "n": loop("$$this")}})) == [{"n": 1999}]
        assert not any(task.done() for task in tasks)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)

    before = held_bytes()
    asyncio.run(scene())
    assert held_bytes() <= before


def test_others_run_while_a_long_pattern_is_compiled(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    began, may_end, cost_of = threading.Event(), threading.Event(), pattern.cost_of

    def held_cost(node: Any) -> Any:
        began.set()
        assert may_end.wait(30)
        return cost_of(node)

    def long(word: str) -> Operation:
        return find(filter={"name": {"$regex": f"{word}|" + "x" * 1_000}}, projection={"_id": 1})

    async def scene() -> None:
        first = asyncio.create_task(run(shop, long("ada")))
        assert await asyncio.to_thread(began.wait, 30)
        with pytest.raises(Timeout):
            await run(shop, long("grace"), slices=8)
        assert await run(shop, update({"$inc": {"n": 1}})) == {"n": 1, "nModified": 1}
        may_end.set()
        assert await first == [{"_id": 2}]

    shop.insert({"_id": 2, "name": "ada"})
    monkeypatch.setattr(pattern, "cost_of", held_cost)
    asyncio.run(scene())


def test_paused_update_does_not_overwrite_a_write_in_its_pause(shop: Shop) -> None:
    async def scene() -> None:
        slow = asyncio.create_task(run(shop, update([{"$set": {"n": {"$add": ["$n", loop("$$this")]}}}])))
        writes = 0
        while writes < 5:
            writes += (await run(shop, update({"$inc": {"n": 1}})))["nModified"]
        assert not slow.done()
        await slow

    asyncio.run(scene())
    assert shop.find()[0]["n"] == 1 + 5 + 1999


ROWS = [*UNWINDS[:2], {"$project": {"n": 1, "x": 1}}]
HUGE: dict[str, tuple[Operation, int]] = {
    "$map": (aggregate({"$set": {"n": {"$size": {"$map": {"input": "$a", "in": LARGE}}}}}), 146),
    "operands": (find(filter={"$expr": [LARGE] * 50}), 146),
    "comparison": (find(filter={"$expr": {"$eq": [DOUBLED, 1]}}), 146),
    "set": (find(filter={"$expr": {"$setUnion": [["$a"] * 500]}}), 146),
    "$zip": (find(filter={"$expr": {"$zip": {"inputs": ["$a"] * 500}}}), 146),
    "$split": (find(filter={"$expr": {"$split": ["$text", "a"]}}), 146),
    "each element": (aggregate({"$set": {"a.x": LARGE}}), 146),
    "stages": (aggregate(*({"$set": {f"f{number}": LARGE}} for number in range(50))), 146),
    "let": (find(let={f"v{number}": {"$range": [0, 10_000]} for number in range(50)}), 146),
    "$sort": (aggregate(*ROWS, {"$set": {"r": LARGE}}, {"$sort": {"x": 1}}), 146),
    "$limit": (aggregate(*ROWS, {"$set": {"r": LARGE}}, {"$sort": {"x": 1}}, {"$limit": 999}), 146),
    "$first": (aggregate(*ROWS, {"$group": {"_id": "$x", "r": {"$first": LARGE}}}), 146),
    "window": (aggregate(*ROWS, window({"$max": LARGE})), 146),
    "$lookup": (aggregate(joined([*ROWS, {"$set": {"r": LARGE}}])), 146),
    "padding": (update({"$set": {f"a.{number * 200_000}": 1 for number in range(1, 9)}}), 146),
    "far position": (update({"$set": {"a.999999999": 1}}), 34),
    "result": (aggregate({"$set": {"n": DOUBLED}}), 10334),
    "result of stages": (aggregate(*[{"$project": {"l": "$$ROOT", "r": "$$ROOT"}}] * 60), 10334),
    "projection": (find(projection={"n": DOUBLED}), 10334),
    "$out": (aggregate({"$set": {"n": DOUBLED}}, {"$out": "other"}), 10334),
    "$bsonSize": (find(filter={"$expr": {"$bsonSize": {"n": DOUBLED}}}), 10334),
    "pipeline update": (update([{"$set": {"n": DOUBLED}}]), 10334),
    "all positions": (update({"$set": {"a.$[]": "x" * 100_000}}), 10334),
    "message": (find(filter={"$expr": {"$zip": {"inputs": [{"n": DOUBLED}]}}}), 34468),
}


@pytest.fixture
def little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.limits.WORK_BYTES_MAX", held_bytes() + 8 * MIB)
    monkeypatch.setattr("zkv.limits.WORK_RESERVE_BYTES", 2 * MIB)
    small = {"EXPRESSION_BYTES_MAX": 4 * MIB}
    for name, value in {**small, "SMALL_OPERATION_BYTES": MIB, "RESULT_BYTES_MAX": MIB // 2}.items():
        monkeypatch.setattr(limits, name, value)


@pytest.mark.usefixtures("little_memory")
@pytest.mark.parametrize("name", HUGE)
@pytest.mark.slow
def test_huge_value_is_refused_and_its_memory_is_freed(shop: Shop, name: str) -> None:
    async def code() -> int:
        try:
            await run(shop, HUGE[name][0])
        except DocumentError as error:
            return error.code
        return 0

    before = held_bytes()
    assert asyncio.run(code()) == HUGE[name][1]
    assert held_bytes() <= before


@pytest.mark.usefixtures("little_memory")
def test_memory_that_a_loop_has_freed_does_not_count(shop: Shop) -> None:
    collected = {"$reduce": {"input": "$a", "initialValue": [], "in": {"$concatArrays": ["$$value", ["$$this"]]}}}
    sizes = {"$map": {"input": {"$range": [0, 30]}, "in": [{"$size": LARGE}]}}
    found = asyncio.run(run(shop, find(projection={"_id": 0, "a": collected, "sizes": sizes})))
    assert found == [{"a": NUMBERS, "sizes": [[9_999]] * 30}]


@pytest.mark.usefixtures("little_memory")
def test_open_cursors_share_the_memory_of_the_process_and_leave_some_for_small_queries(shop: Shop) -> None:
    def open_cursor(shop: Shop) -> Steps[Any]:
        stages = [{"$project": {"r": {"$range": ["$n", 30_000]}}}, {"$unwind": "$r"}]
        cursor = yield from shop.client.aggregate(USERS, stages)
        yield from cursor.next_batch(1)
        return cursor

    cursors = []
    with pytest.raises(DocumentError, match="work of this process"):  # noqa: PT012
        for _ in range(10):
            cursors.append(asyncio.run(run(shop, open_cursor)))
    assert asyncio.run(run(shop, find(projection={"n": {"$size": LARGE}}))) == [{"_id": 1, "n": 9_999}]
    cursors.pop()
    cursors.pop()
    assert not asyncio.run(run(shop, open_cursor)).is_exhausted


@pytest.mark.parametrize("reverse", [False, True])
def test_sort_in_parts_is_stable(reverse: bool) -> None:
    values = [(number * 7919 % 100, number) for number in range(5_000)]
    assert ordered(values, lambda one: one[0], reverse=reverse) == sorted(
        values, key=lambda one: one[0], reverse=reverse
    )


NAN = bson.Decimal128("sNaN")
ODD: dict[str, tuple[Operation, int]] = {
    "many indexes": (lambda shop: shop.client.create_indexes(USERS, [{"key": {f"f{n}": 1}} for n in range(201)]), 67),
    "wide index": (lambda shop: shop.client.create_indexes(USERS, [{"key": {f"f{n}": 1 for n in range(65)}}]), 13103),
    "count": (lambda shop: shop.client.count(USERS, {"$or": ["a"]}), 2),
    "explain": (lambda shop: shop.client.explain(USERS, {"find": "users", "filter": {"_id": {"$in": 1}}}), 2),
    "long path": (find(filter={".".join("a" * 5_000): 1}), 15),
    "long position": (update({"$set": {"a." + "9" * 5_000: 1}}), 34),
    "many stages": (aggregate(*[{"$skip": 1}] * 1_001), 7749501),
    "deep expression": (find(filter={"$expr": {"$eq": [loop(["$$value"]), 1]}}), 15),
    "signaling NaN": (find(filter={"$expr": {"$range": [0, NAN]}}), 34446),
    "JavaScript as a string": (aggregate({"$count": bson.Code("n")}), 40156),
    "many digits": (find(filter={"$expr": {"$toInt": "9" * 5_000}}), 241),
    "rounding": (find(filter={"$expr": {"$dateTrunc": {"date": bson.DatetimeMS(-(2**63)), "unit": "hour"}}}), 15),
    "hidden variable": (find(projection={"n": "$$$random"}), 9),
}


@pytest.mark.parametrize("name", ODD)
def test_odd_input_gives_an_error_of_mongodb(shop: Shop, name: str) -> None:
    with pytest.raises(DocumentError) as caught:
        asyncio.run(run(shop, ODD[name][0]))
    assert caught.value.code == ODD[name][1]
