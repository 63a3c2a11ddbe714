"""`watch` of the collections of both clients."""

import asyncio
import os
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Literal
from uuid import UUID, uuid4

import pytest

import zkv

pytestmark = pytest.mark.cluster
PATIENT_S = 30
both_placements = pytest.mark.parametrize("per_tenant", [False, True], ids=["shared", "tenant"])


@dataclass
class Invoice:
    total: Decimal
    id: UUID = field(default_factory=uuid4)


@dataclass
class Cat:
    id: int
    kind: Literal["cat"] = "cat"


@dataclass
class Dog:
    id: int
    kind: Literal["dog"] = "dog"


def taken(watcher, count):
    return [(one.operation, one.id) for _, one in zip(range(count), watcher, strict=False)]


@both_placements
def test_models_arrive_from_before_the_first_write_and_outside_the_block(app, per_tenant):
    invoices = app.collection("invoices", Invoice, per_tenant=per_tenant, indexes=["total"])
    invoice = Invoice(Decimal("1.10"))
    with app.tenant("a"):
        watcher = invoices.watch(timeout_s=PATIENT_S)
        token = watcher.token
        app.transact(lambda txn: invoices.within(txn).insert_one(invoice))
        invoices.update_one({"id": invoice.id}, {"$inc": {"total": Decimal(1)}})
        invoices.delete_many({})
        resumed = invoices.watch(after=token, timeout_s=PATIENT_S)
    expected = [("insert", invoice), ("update", Invoice(Decimal("2.10"), invoice.id)), ("delete", None)]
    with app.tenant("b"):
        for one in (watcher, resumed):
            changes = [next(one) for _ in expected]
            assert [(change.operation, change.document) for change in changes] == expected
            assert {change.id for change in changes} == {invoice.id}


def test_a_watcher_keeps_to_its_tenant(app):
    notes = app.collection("notes", per_tenant=True)
    with app.tenant("a"):
        notes.insert_one({"_id": 0})
        watcher = notes.watch(timeout_s=PATIENT_S)
    with app.tenant("b"):
        notes.insert_one({"_id": 1})
        with pytest.raises(zkv.InvalidWatchToken):
            notes.watch(after=watcher.token)
    with app.tenant("a"):
        notes.insert_one({"_id": 2})
    app.tenants.drop("a")
    app.tenants.create("a")
    assert next(watcher).document == {"_id": 2}
    with pytest.raises(zkv.NoSuchTenant, match="dropped or restored"):
        next(watcher)
    with app.tenant("a"), pytest.raises(zkv.HistoryGone):
        notes.watch(after=watcher.token)


def test_a_kind_sees_its_own_documents_come_and_go(app):
    cats, dogs = app.collection("pets", Cat, tag="kind"), app.collection("pets", Dog, tag="kind")
    of_cats, of_dogs = cats.watch(timeout_s=PATIENT_S), dogs.watch(timeout_s=PATIENT_S)
    cats.insert_many([Cat(1), Cat(2)])
    dogs.insert_one(Dog(3))
    cats.raw.update_one({"_id": 3}, {"$set": {"age": 1}})
    cats.raw.delete_one({"_id": 3})
    cats.raw.update_one({"_id": 2}, {"$set": {"kind": "dog"}})
    cats.delete_many({})
    dogs.delete_many({})
    assert taken(of_cats, 4) == [("insert", 1), ("insert", 2), ("delete", 2), ("delete", 1)]
    assert taken(of_dogs, 5) == [("insert", 3), ("update", 3), ("delete", 3), ("insert", 2), ("delete", 2)]


@pytest.mark.parametrize("exists", [True, False])
def test_the_iteration_goes_on_after_a_time_out_and_an_invalid_document(app, exists):
    cats = app.collection("cats", Cat)
    if exists:
        cats.insert_one(Cat(0))
    with cats.watch(timeout_s=timedelta(milliseconds=50)) as watcher:
        assert list(watcher) == []
        cats.raw.insert_many([{"_id": 1, "kind": "fish"}, {"_id": 2}, {"_id": 3}])
        with pytest.raises(zkv.CodecError, match=r"not a valid Cat.*iterate again.*without a token"):
            [next(watcher, None) for _ in range(20 * PATIENT_S)]
        assert next(watcher).document == Cat(2)
    assert list(watcher) == []
    assert next(cats.watch(after=watcher.token, timeout_s=PATIENT_S)).id == 3


def test_an_expired_document_is_deleted_before_its_successor(app):
    logins = app.collection("logins")
    logins.create_index("at", expireAfterSeconds=0)
    watcher = logins.watch(timeout_s=PATIENT_S)
    logins.insert_one({"_id": 1, "at": datetime(2000, 1, 1, tzinfo=UTC)})
    logins.insert_one({"_id": 1})
    assert taken(watcher, 3) == [("insert", 1), ("delete", 1), ("insert", 1)]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_where_a_watcher_is_refused(app):
    notes = app.collection("notes")
    watcher = notes.watch(timeout_s=PATIENT_S)
    notes.insert_many([{"_id": 1}, {"_id": 2}])
    assert next(watcher).id == 1
    for use in (lambda txn: notes.watch(), lambda txn: notes.within(txn).watch(), lambda txn: next(watcher)):
        with pytest.raises(zkv.InvalidRequest, match="no part of a transaction"):
            app.transact(use)
    with pytest.raises(zkv.InvalidRequest, match="above 0"):
        notes.watch(timeout_s=0)
    with pytest.raises(zkv.UnsupportedArgument):
        notes.watch(resume_after=watcher.token)
    if not (child := os.fork()):
        try:
            next(watcher)
        except zkv.Forked:
            os._exit(0)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert next(watcher).id == 2


def test_a_cached_function_stores_no_token(app):
    notes, calls = app.collection("notes"), []

    @app.memoize(ttl_s=60, name="start")
    def start() -> str:
        calls.append(1)
        return notes.watch().token

    start()
    start()
    assert len(calls) == 2


@both_placements
def test_cancellations_lose_no_change(app, per_tenant):
    async def main():
        other = zkv.AsyncApp("billing", timeout_s=PATIENT_S)
        cats, found = other.collection("cats", Cat, per_tenant=per_tenant), []
        with other.tenant("a"):
            async with await cats.watch() as watcher:
                for number in range(8):
                    await cats.insert_one(Cat(number))
                    while len(found) <= number:
                        pending = asyncio.ensure_future(anext(watcher))
                        await asyncio.sleep(0)
                        if not pending.cancel():
                            found.append(pending.result().document)
                waiting = asyncio.ensure_future(anext(watcher, "closed"))
                await asyncio.sleep(0)
        assert await waiting == "closed"
        await other.client.close()
        return found

    assert asyncio.run(asyncio.wait_for(main(), PATIENT_S)) == [Cat(number) for number in range(8)]


def test_a_thousand_idle_watchers_cost_little(app):
    """Run it with `-s` to see the share of a core that the client takes, over one round of its polls."""

    async def main():
        other = zkv.AsyncApp("billing", timeout_s=PATIENT_S)
        present, absent = (other.collection(name, per_tenant=True) for name in ("present", "absent"))
        with other.tenant("a"):
            await present.insert_one({})
            watchers = [await one.watch() for one in (present, absent) * 500]
            waits = [asyncio.ensure_future(anext(one)) for one in watchers]
            await asyncio.wait(waits, timeout=5)
            began_s = time.process_time()
            await asyncio.wait(waits, timeout=30)
            share = (time.process_time() - began_s) / 30
            for one in (present, absent):
                await one.insert_one({"_id": 1})
        assert {change.id for change in await asyncio.gather(*waits)} == {1}
        await other.client.close()
        return share

    share = asyncio.run(main())
    print(f"1,000 idle watchers take {share:.1%} of a core")  # noqa: T201
    assert share < 0.2
