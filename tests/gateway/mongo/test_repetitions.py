"""The next transaction of a session repeats the one that has failed with a conflict."""

import asyncio
from typing import Any

import pytest
from bson import Binary, Int64

from tests.gateway.mongo.secured import SESSION, Document, Secured
from zkv.gateway.mongo import limits
from zkv.net import machine

PAY: Document = {"update": "people", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"money": 1}}}]}
COMMIT: Document = {"commitTransaction": 1, "$db": "admin"}


def within(number: int, session: Document = SESSION, **fields: Any) -> Document:
    return {"lsid": session, "txnNumber": Int64(number), "autocommit": False, **fields}


def fail(secured: Secured, number: int) -> Document:
    secured.insert("shop.people", {"_id": number})
    secured.ok("admin", PAY | within(number, startTransaction=True))
    secured.ok("admin", PAY, gateway=1)
    return secured.run("admin", COMMIT | within(number))


def holders(secured: Secured) -> list[Any]:
    secured.loop.run_until_complete(
        asyncio.wait([secured.loop.create_task(asyncio.sleep(0)), *asyncio.all_tasks(secured.loop)])
    )
    return list(secured.memory.reserved)


@pytest.fixture
def now(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [1_000.0]
    monkeypatch.setattr(machine, "monotonic_s", lambda: now[0])
    return now


@pytest.mark.parametrize(
    "end", [COMMIT | within(3), {"abortTransaction": 1, "$db": "admin"} | within(3), {"endSessions": [SESSION]}]
)
def test_repetition_reserves_with_the_age_of_the_first_attempt(
    secured: Secured, now: list[float], end: Document
) -> None:
    for number in (1, 2):
        reply = fail(secured, number)
        assert "the document { _id: 1 } of shop.people" in reply["errmsg"]
        assert reply["errorLabels"] == ["TransientTransactionError"]
        now[0] += 2
    secured.ok("admin", PAY | within(3, startTransaction=True))
    assert [holder.age_ms for holder in holders(secured)] == [4_000]
    secured.ok("admin", end)
    assert not holders(secured)
    secured.ok("admin", PAY | within(4, startTransaction=True))
    assert [holder.age_ms for holder in holders(secured)] == [0], "a new transaction reserves its hot read"
    now[0] += 60
    secured.ok("admin", PAY | within(5, startTransaction=True))
    assert not holders(secured)


def test_other_transactions_are_no_repetitions(secured: Secured, now: list[float]) -> None:
    fail(secured, 1)
    secured.ok("writer", PAY | within(2, startTransaction=True))
    secured.ok("admin", PAY | within(2, {"id": Binary(bytes(16), 4)}, startTransaction=True))
    now[0] += limits.REPETITION_S + 1
    secured.ok("admin", PAY | within(2, startTransaction=True))
    assert not holders(secured)


def test_transactions_that_only_read_a_hot_document_stop_reserving_it(secured: Secured, now: list[float]) -> None:
    look: Document = {"find": "people", "filter": {"_id": 1}}
    secured.insert("shop.people", {"_id": 1})
    reserves = []
    for number in range(1, 6):
        secured.ok("admin", look | within(number, startTransaction=True))
        reserves.append(bool(holders(secured)))
        if number <= 3:
            secured.ok("admin", PAY | within(number))
        if number == 1:
            secured.ok("admin", PAY, gateway=1)
        now[0] += 0.5
        secured.run("admin", COMMIT | within(number))
    assert reserves == [False, True, True, True, False]
