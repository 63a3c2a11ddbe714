"""Documents in the transactions of rows and jobs, on a simulated cluster."""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any

import bson
import pytest

import zkv
from tests.core.apps.queue_site import Site
from tests.documents.store.application import ROWS, Application
from zkv.client.documents import blocking as documents
from zkv.client.transactions import aio as async_transaction
from zkv.core.client import admin
from zkv.core.client.request import Request
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.documents.store.layout.collection import Namespace


@pytest.fixture(scope="module")
def site() -> Site:
    site = Site()
    Application(site).ask(admin.create_table(ROWS, 1, partitioner="range")).result()
    return site


@pytest.fixture
def app(site: Site) -> Application:
    app = Application(site)
    app.shop.orders.create_index("code", unique=True, sparse=True)
    return app


def test_databases_rows_and_jobs_commit_together_or_not_at_all(app: Application) -> None:
    log = app.database(app.name + "log")

    def order(txn: zkv.Transaction) -> None:
        app.order(txn)
        log.within(txn).lines.insert_one({"orders": app.shop.within(txn).orders.count_documents({})})
        with zkv.outside_transaction():
            assert app.counts() == (0, 0, 0)

    with suppress(LookupError), app.transaction() as txn:
        order(txn)
        raise LookupError
    with app.transaction() as txn:
        order(txn)
        txn.cancel()
    app.transact(order)
    assert (app.counts(), log.lines.distinct("orders"), log.lines.count_documents({})) == ((1, 1, 1), [1], 1)


def test_errors_of_rows_and_jobs_keep_their_types(app: Application) -> None:
    jobs = app.site.queue(table="leases")
    job = app.site.held(jobs)
    app.site.do(job.ack())
    refusals = {
        zkv.ConditionFailed: lambda txn: txn.check("absent", table=ROWS),
        zkv.NoSuchTable: lambda txn: txn.put("key", "value", table="absent"),
        zkv.LeaseLost: lambda txn: app.site.do(job.ack(txn._buffer)),
    }
    for kind, refuse in refusals.items():
        with pytest.raises(kind):
            app.transact(lambda txn, refuse=refuse: (txn.get("read", table=ROWS), app.order(txn), refuse(txn)))
    assert app.counts() == (0, 0, 0)


@pytest.mark.parametrize("where", [{"_id": 1}, {"code": 1}, {"plain": 1}, {}])
def test_row_is_not_written_after_a_phantom(app: Application, where: dict[str, int]) -> None:
    txn = app.transaction()
    assert app.shop.within(txn).orders.count_documents(where) == 0
    txn.increment(app.name, table=ROWS)
    app.shop.orders.insert_one({"_id": 1, "code": 1, "plain": 1})
    with pytest.raises(zkv.Conflict):
        txn.commit()
    assert not txn.may_have_effect
    assert app.counts() == (1, 0, 0)


def test_document_that_does_not_match_is_no_conflict(app: Application) -> None:
    with app.transaction() as txn:
        assert app.shop.within(txn).orders.find_one({"plain": 1}) is None
        app.order(txn)
        with zkv.outside_transaction():
            app.shop.orders.insert_one({"plain": 2})
    assert app.counts() == (2, 1, 1)


def test_concurrent_duplicate_is_reported_by_the_second_attempt(app: Application) -> None:
    others = [{"code": 1}]

    def order(txn: zkv.Transaction) -> None:
        app.order(txn, code=1)
        with zkv.outside_transaction():
            app.shop.orders.insert_one(others.pop())

    with pytest.raises(zkv.DocumentError, match="E11000"):
        app.transact(order)
    assert app.counts() == (1, 0, 0)


@pytest.mark.parametrize("ending", ["return", "cancel", "raise", "write"])
@pytest.mark.parametrize("step", [1, -1])
def test_no_outcome_rests_on_a_part_of_another_transaction(app: Application, ending: str, step: int) -> None:
    seen: list[tuple[int, int]] = []

    def audit(txn: zkv.Transaction) -> None:
        first, second = [
            lambda: int(txn.get(app.name, table=ROWS) or 0),
            lambda: app.shop.within(txn).orders.count_documents({}),
        ][::step]
        earlier = first()
        if not seen:
            with zkv.outside_transaction():
                app.transact(app.order)
        seen.append((earlier, second()))
        if ending == "raise":
            raise LookupError
        if ending == "cancel":
            txn.cancel()
        if ending == "write":
            app.order(txn)

    with suppress(LookupError):
        app.transact(audit)
    assert seen == [(0, 1), (1, 1)]


def test_rows_that_were_read_ahead_are_checked_if_documents_join(app: Application) -> None:
    attempts = count()

    def audit(txn: zkv.Transaction) -> tuple[int, int]:
        row, attempt = int(txn.get(app.name, table=ROWS) or 0), next(attempts)
        if attempt < 2:
            with zkv.outside_transaction():
                app.transact(app.order)
        return row, attempt and app.shop.within(txn).orders.count_documents({})

    assert app.transact(audit) == (2, 2)


def test_reads_of_documents_alone_need_no_commit(app: Application) -> None:
    app.shop.orders.insert_one({"_id": 1})
    with app.transaction() as txn:
        assert app.shop.within(txn).orders.find_one({"_id": 1})
        assert not txn.has_conflict()
        with zkv.outside_transaction():
            app.shop.orders.delete_one({"_id": 1})
        commits = app.commits
    assert app.commits == commits
    assert txn.has_conflict()


def test_unknown_outcome_is_not_repeated(app: Application) -> None:
    def order(txn: zkv.Transaction) -> None:
        app.order(txn)
        attempts.append(txn)
        app.after = lambda outcome: zkv.Timeout("the reply is lost", effect="unknown")

    attempts: list[zkv.Transaction] = []
    with pytest.raises(zkv.Timeout) as raised:
        app.transact(order)
    assert (raised.value.effect, [txn.may_have_effect for txn in attempts]) == ("unknown", [True])
    assert app.counts() == (1, 1, 1)


def test_ended_or_foreign_transaction_is_refused(app: Application) -> None:
    orders = app.transact(app.shop.orders.within)
    with pytest.raises(zkv.InvalidRequest, match="has ended"):
        orders.insert_one({})
    with pytest.raises(zkv.InvalidRequest, match="same kind of client"):
        app.shop.within(zkv.AsyncTransaction(app.ask))


@pytest.mark.parametrize("size", [3, pytest.param(1_100, marks=pytest.mark.slow)])
def test_stream_has_the_operations_in_their_order(app: Application, size: int) -> None:
    stream = documents.run(app.ask, app.store.watch(app.name, "", [{"$changeStream": {}}]))
    with app.transaction() as txn:
        shop = app.shop.within(txn)
        assert txn.scan(prefix="none", table=ROWS) == shop.orders.find().to_list() == []
        app.order(txn, _id=-1)
        shop.items.insert_many({"_id": number} for number in range(size))
        shop.orders.delete_one({"_id": -1})
    expected = [*[("insert", number) for number in range(-1, size)], ("delete", -1)]
    events: list[Any] = []
    while len(events) < len(expected):
        events += map(bson.decode, documents.run(app.ask, stream.next_batch(2_000, wait_ms=100)))
    assert [(one["operationType"], one["documentKey"]["_id"]) for one in events] == expected
    assert app.counts() == (0, 1, 1)


def test_tasks_share_a_transaction_through_separate_handles(app: Application) -> None:
    async def ask(request: Request[Any], *, timeout_s: object = None) -> Any:
        await asyncio.sleep(0)
        return app.ask(request).result()

    async def visit(txn: zkv.AsyncTransaction) -> None:
        change = {"$inc": {"visits": 1}}
        await asyncio.gather(*[shop.orders.within(txn).update_one({}, change, upsert=True) for _ in range(3)])
        txn.increment(app.name, table=ROWS)

    shop = zkv.AsyncDatabase(documents.Scope(ask, lambda: app.store), app.name)
    asyncio.run(async_transaction.transact(ask, visit, 60))
    assert (app.counts(), app.shop.orders.distinct("visits")) == ((1, 1, 0), [3])


@pytest.mark.parametrize("read", [lambda shop: shop.orders.find_one(), zkv.Database.list_collection_names])
def test_absence_is_checked_before_the_first_document_of_a_cluster(read: Callable[[zkv.Database], object]) -> None:
    app = Application(Site())
    early, late = app.transaction(), app.transaction()
    for txn in (early, late):
        assert not read(app.shop.within(txn))
        app.mail.put("there are no orders", txn=txn)
    early.commit()
    app.shop.orders.insert_one({})
    with pytest.raises(zkv.Conflict):
        late.commit()


@pytest.mark.parametrize("instead", [None, LookupError(), zkv.Unavailable("of the function")])
def test_caught_conflict_repeats_the_function(app: Application, instead: Exception | None) -> None:
    def change(shop: zkv.Database) -> None:
        if shop.orders.find_one({"_id": 1}) is None:
            with zkv.outside_transaction():
                app.shop.orders.insert_one({"_id": 1})
        try:
            shop.orders.insert_one({"seen": shop.orders.count_documents({})})
        except zkv.Conflict:
            if instead is not None:
                raise instead from None

    app.shop.transact(change, timeout_s=60)
    assert app.shop.orders.distinct("seen") == [1]


def test_database_raises_write_conflict_at_its_timeout(app: Application) -> None:
    def change(shop: zkv.Database) -> None:
        shop.orders.insert_one({"seen": shop.orders.count_documents({})})
        with zkv.outside_transaction():
            app.shop.orders.insert_one({})

    with pytest.raises(zkv.DocumentError) as raised:
        app.shop.transact(change, timeout_s=0.001)
    assert isinstance(raised.value, zkv.Conflict)
    assert (raised.value.code, raised.value.effect) == (112, "none")


def test_client_caches_only_the_committed_state_of_a_collection(app: Application) -> None:
    app.store = documents.new_store()
    with suppress(KeyError), app.transaction() as txn:
        app.shop.orders.within(txn).insert_one({"code": [1, 2]})  # the array changes the index row
        app.shop.drafts.within(txn).insert_one({})
        raise KeyError
    cache, orders = app.store._state.catalogue, Namespace(app.name, "orders")
    assert cache.known(orders) == app.site.do(documents.new_store()._state.catalogue.current(orders))
    assert cache.known(Namespace(app.name, "drafts")) is None


@pytest.mark.rule(26)
@pytest.mark.parametrize(
    "operation",
    [
        lambda orders: orders.update_many({}, {"$inc": {"code": 10}}),
        lambda orders: orders.insert_many([{"code": 5}, {"code": 1}]),
    ],
)
def test_caught_error_after_some_writes_refuses_the_commit(app: Application, operation: Callable[..., Any]) -> None:
    app.shop.orders.insert_many([{"_id": code, "code": code} for code in (1, 2, 12)])

    def change(txn: zkv.Transaction) -> None:
        with suppress(zkv.DocumentError):
            operation(app.shop.orders.within(txn))
        app.order(txn)

    with pytest.raises(zkv.InvalidRequest, match="a part of its writes") as raised:
        app.transact(change)
    assert (raised.value.effect, app.shop.orders.distinct("code"), app.counts()) == ("none", [1, 2, 12], (3, 0, 0))


@pytest.mark.parametrize(("ordered", "codes"), [(True, [1, 2, 3]), (False, [1, 2, 3, 4, 5])])
def test_insert_of_several_commands_acts_and_counts_as_one(
    app: Application, ordered: bool, codes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.methods.STATEMENTS_MAX", 2)
    with pytest.raises(zkv.DocumentError) as raised:
        app.shop.orders.insert_many([{"code": code} for code in (1, 2, 3, 1, 2, 4, 5)], ordered=ordered)
    assert app.shop.orders.distinct("code") == codes
    assert (raised.value.details["index"], raised.value.details["n"], raised.value.effect) == (3, len(codes), "unknown")


@pytest.mark.parametrize("field", ["_id", "code"])
def test_unordered_insert_that_skips_duplicates_is_committed(
    app: Application, field: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.methods.STATEMENTS_MAX", 3)
    app.shop.orders.insert_one({field: 2})

    def take(txn: zkv.Transaction) -> None:
        with suppress(zkv.DocumentError):
            app.shop.orders.within(txn).insert_many([{field: value} for value in (1, 2, 1, 3)], ordered=False)
        txn.increment(app.name, table=ROWS)

    app.transact(take)
    assert app.shop.orders.distinct(field) == [1, 2, 3]
    assert app.counts() == (3, 1, 0)


@pytest.mark.parametrize("code", [1, [1, 2]])
def test_caught_error_before_any_write_leaves_the_transaction_usable(app: Application, code: object) -> None:
    app.shop.orders.insert_one({"code": 1})
    with app.transaction() as txn:
        app.order(txn)
        with pytest.raises(zkv.DocumentError, match="E11000"):
            app.order(txn, code=code)
        with pytest.raises(zkv.CodecError):
            app.mail.within(txn).put(object())
    assert app.counts() == (2, 1, 1)


@pytest.mark.parametrize("event", ["interrupt", "commit", "cancellation"])
def test_update_that_is_stopped_at_any_request_is_whole_or_absent(
    app: Application, event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.WRITE_OPERATIONS", 4)
    app.shop.orders.insert_many([{"code": code} for code in range(6)])
    change, refusals = {"$inc": {"code": 10}}, 0

    def ask(request: Request[Any], *, timeout_s: object = None) -> Any:
        if next(left) == 0:
            if event != "commit":
                raise KeyboardInterrupt if event == "interrupt" else asyncio.CancelledError
            txn.commit()  # as another thread would
        return app.ask(request)

    async def ask_async(request: Request[Any], *, timeout_s: object = None) -> Any:
        return ask(request).result()

    async def update_async() -> None:
        shop = zkv.AsyncDatabase(documents.Scope(ask_async, lambda: app.store), app.name)
        async with zkv.AsyncTransaction(ask_async) as txn:
            with suppress(asyncio.CancelledError):
                await shop.orders.within(txn).update_many({}, change)

    shop = zkv.Database(documents.Scope(ask, lambda: app.store), app.name)
    for stop in count():
        left = count(stop, -1)
        try:
            if event == "cancellation":
                asyncio.run(update_async())
            else:
                with zkv.Transaction(ask) as txn, suppress(KeyboardInterrupt):
                    shop.orders.within(txn).update_many({}, change)
        except (zkv.ZkvError, KeyboardInterrupt, asyncio.CancelledError) as error:
            refusals += "a part of its writes" in str(error)
        if changed := app.shop.orders.count_documents({"code": {"$gte": 10}}):
            break
    assert changed == 6
    assert refusals


@pytest.mark.parametrize("call", ["put", "ack"])
def test_interrupt_between_the_rows_of_a_job_refuses_the_commit(app: Application, call: str) -> None:
    class Interrupted(list[Any]):
        def append(self, write: Any) -> None:
            if self:
                raise KeyboardInterrupt
            super().append(write)

    if not inspect.isfunction(TransactionBuffer.write):
        pytest.skip("compiled code does not call the methods of a list")
    queue, buffer = app.site.queue(), TransactionBuffer()
    job, buffer._writes = app.site.held(queue), Interrupted()
    with pytest.raises(KeyboardInterrupt):
        documents.run(app.ask, queue.put(1, 0, buffer) if call == "put" else job.ack(buffer))
    with pytest.raises(zkv.InvalidRequest, match="a part of its writes"):
        app.site.do(buffer.run_commit())
