"""An operation can end at each step of a computation. That must not mislead its caller or harm others."""

import asyncio
import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.time_slices import run, update
from zkv.documents import limits as query_limits
from zkv.documents.errors import Code, refusal_for
from zkv.documents.meter import CURRENT, Meter, held_bytes
from zkv.documents.regex import compile_pattern
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Timeout, ZkvError

INCREMENT = {"$inc": {"n": 1}}
WRITES: dict[str, Callable[[DocumentStore], Steps[Any]]] = {
    "update_many": lambda store: store.update(USERS, [{"q": {}, "u": INCREMENT, "multi": True}]),
    "bulk": lambda store: store.update(USERS, [{"q": {"_id": key}, "u": INCREMENT} for key in range(4)]),
    "insert": lambda store: store.insert(USERS, [{"_id": key, "n": [{}]} for key in range(4, 8)]),
    "$merge": lambda store: store.aggregate(USERS, [{"$set": {"n": 7}}, {"$merge": "users"}]),
    "index": lambda store: store.create_indexes(USERS, [{"key": {"m": 1}}]),
}


class Ending(Meter):
    """Raises the error after so many steps."""

    def __init__(self, steps: int, error: Exception) -> None:
        self.steps = steps
        self.error: Exception | None = error

    def pause(self) -> None:
        error, self.error, self.steps = self.error, None, float("inf")
        assert error is not None
        raise error


@contextmanager
def metered_by(meter: Meter) -> Iterator[None]:
    token = CURRENT.set(meter)
    try:
        yield
    finally:
        CURRENT.reset(token)


def effect_of(shop: Shop, steps: Steps[Any]) -> str:
    try:
        shop.run(steps)
    except ZkvError as error:
        return error.effect
    except OverflowError as error:
        return refusal_for(error).effect  # as the runners do
    return "done"


def new_shop() -> Shop:
    shop = Shop()
    shop.insert(*({"_id": key, "n": key} for key in range(4)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"n": 1}}]))
    return shop


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Timeout, OverflowError])
@pytest.mark.parametrize("name", WRITES)
def test_error_in_any_step_does_not_deny_a_write(name: str, kind: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in ("PAGE_ROWS", "MODIFY_PAGE_ROWS", "WRITE_OPERATIONS", "BATCHED_STATEMENTS"):
        monkeypatch.setattr(limits, limit, 2)
    after_write = 0
    for steps in count():
        shop, meter = new_shop(), Ending(steps, kind("the end"))
        before = shop.find()
        writes = len(shop.memory.writes)
        with metered_by(meter):
            effect = effect_of(shop, WRITES[name](shop.client))
        if meter.error is not None:
            break
        has_written = len(shop.memory.writes) > writes if name == "index" else shop.find() != before
        assert not has_written or effect != "none", steps
        after_write += has_written
    assert after_write


@pytest.mark.parametrize(("failing", "effect"), [(0, "none"), (3, "unknown")])
def test_refused_result_of_a_merge_does_not_deny_earlier_ones(failing: int, effect: str) -> None:
    shop = new_shop()
    change = [{"$set": {"n": {"$divide": [1, {"$subtract": ["$n", failing]}]}}}]
    stages = [{"$merge": {"into": "users", "whenMatched": change}}]
    assert effect_of(shop, shop.client.aggregate(USERS, stages)) == effect


@pytest.mark.parametrize("turns", range(1, 4))
def test_cancelled_update_does_not_block_its_document(turns: int) -> None:
    async def scene() -> None:
        cancelled = asyncio.create_task(run(shop, update(INCREMENT)))
        for _ in range(turns):
            await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait([cancelled])  # the task keeps the frames of its error
        assert Paused(shop, update(INCREMENT)(shop)).advance(10).result == {"n": 1, "nModified": 1}

    shop = new_shop()
    shop.client = shop.new_client()
    asyncio.run(scene())


BITS = "".join("ab"[bit == "1"] for number in range(200) for bit in f"{number:b}")
VALIDATORS = {
    "expression": {"$expr": {"$range": [0, {"$multiply": ["$n", 10_000]}]}},
    "pattern": {"text": {"$not": {"$regex": "(a|b)*a(a|b){12}[cd]"}}},
}


@pytest.mark.parametrize("name", VALIDATORS)
def test_validator_keeps_no_memory_of_the_process_after_a_write(name: str) -> None:
    shop = new_shop()
    shop.run(shop.client.modify_collection(USERS, {"validator": VALIDATORS[name]}))
    gc.collect()
    before = held_bytes()
    assert asyncio.run(run(shop, update({"$set": {"n": 5, "text": BITS}})))["nModified"] == 1
    assert held_bytes() <= before


def test_validator_above_a_limit_does_not_prevent_writes_that_it_does_not_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shop = new_shop()
    shop.run(shop.client.modify_collection(USERS, {"validator": {"text": {"$regex": r"\p{Lo}"}}}))
    monkeypatch.setattr(query_limits, "PATTERN_RANGES_MAX", 1)
    compile_pattern.cache_clear()
    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 0}, "limit": 1}])) == {"n": 1}
    assert shop.run(shop.client.without_validation().update(USERS, [{"q": {}, "u": INCREMENT}]))["nModified"] == 1


def test_lack_of_memory_does_not_leave_an_entry_in_a_new_index(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    shop.insert({"_id": 1, "a": {"b": list(range(3_000))}}, {"_id": 2, "a": 2})
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 1)
    build = Paused(shop, shop.new_client().create_indexes(USERS, [{"key": {"a": 1}, "unique": True}]))
    while not any(b"/u" in key for key in shop.memory.keys):
        build.advance()
    with monkeypatch.context() as patch, metered_by(Meter()):
        patch.setattr(query_limits, "EXPRESSION_BYTES_MAX", 0)
        answer = shop.run(shop.new_client().delete(USERS, [{"q": {"_id": 1}, "limit": 1}]))
    build.finish()
    assert sum(b"/u" in key for key in shop.memory.keys) == len(shop.find())
    assert answer["writeErrors"][0]["code"] == Code.ExceededMemoryLimit
