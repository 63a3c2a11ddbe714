"""The spans of collections, transactions and reports."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from threading import Barrier
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import zkv
from zkv.client import tracing
from zkv.documents.methods import BATCH_DOCUMENTS

SECRET = "planted"


@dataclass
class Order:
    id: str
    note: str = SECRET


class Spans:
    """Records the spans from `begin` on."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch, self._provider, self._exporter = monkeypatch, TracerProvider(), InMemorySpanExporter()
        self._provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.page = self._provider.get_tracer("web").start_as_current_span

    def begin(self) -> None:
        self._monkeypatch.setattr(trace, "get_tracer_provider", lambda: self._provider)

    def all(self) -> tuple[ReadableSpan, ...]:
        return self._exporter.get_finished_spans()

    def below(self, name: str) -> list[str]:
        parents = {span.context.span_id for span in self.all() if span.name == name}
        return [span.name for span in self.all() if span.parent is not None and span.parent.span_id in parents]


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> Iterator[Spans]:
    recorded = Spans(monkeypatch)
    yield recorded
    assert [span.name for span in recorded.all() if SECRET in span.to_json()] == []


@pytest.fixture
def app(zkv_client: zkv.Client) -> Iterator[zkv.App]:
    app = zkv.App("shop", timeout_s=30)
    yield app
    app.client.close()


CALLS = ["insert_one orders", "find_one orders", "find_one orders", "find orders", "find orders", "aggregate orders"]


@pytest.mark.parametrize("model", [Order, None])
def test_each_call_of_a_tenants_collection_is_a_span(app: zkv.App, spans: Spans, model: Any) -> None:
    orders = app.collection("orders", model, per_tenant=True)
    app.tenants.create(SECRET)
    spans.begin()
    with app.tenant(SECRET), spans.page("page"):
        orders.insert_one(Order(SECRET) if model else {"_id": SECRET, "note": SECRET})
        assert orders.find_one({"id" if model else "_id": SECRET}) == orders.find_one({"note": SECRET}) is not None
        assert orders.find({"note": SECRET}).to_list() == orders.find().page(5).items
        line = sys._getframe().f_lineno + 1
        orders.aggregate([{"$match": {"note": SECRET}}])
    assert spans.below("page") == CALLS
    assert len(spans.all()) == len(CALLS) + 1
    assert spans.all()[-2].kind is trace.SpanKind.CLIENT
    assert spans.all()[-2].attributes == {
        "db.system.name": "zkv",
        "db.namespace": "shop",
        "db.collection.name": "orders",
        "db.operation.name": "aggregate",
        "code.file.path": __file__,
        "code.line.number": line,
    }


@pytest.mark.parametrize("model", [Order, None])
def test_concurrent_tasks_have_their_own_spans(app: zkv.App, spans: Spans, model: Any) -> None:
    orders = app.aio.collection("orders", model)

    async def page(name: str) -> None:
        async def change(txn: zkv.AsyncTransaction) -> None:
            await txn.get(SECRET + name)
            await orders.within(txn).find_one({"id" if model else "_id": name})
            txn.put(SECRET + name, SECRET)

        with spans.page(name):
            await orders.insert_one(Order(name) if model else {"_id": name})
            await asyncio.gather(orders.find_one({"id" if model else "_id": name}), orders.find_one({"note": SECRET}))
            assert [one async for one in orders.find({"note": "other"})] == []
            await orders.find().page(1)
            await orders.aggregate([{"$match": {"note": SECRET}}])
            await app.aio.client.transact(change)

    async def main() -> None:
        await asyncio.gather(page("a"), page("b"))

    spans.begin()
    asyncio.run(main())
    assert spans.below("a") == spans.below("b") == [*CALLS, "transact"]
    assert sorted(spans.below("transact")) == sorted(["get default", "find_one orders", "commit"] * 2)
    assert {span.attributes["code.file.path"] for span in spans.all() if span.name == "commit"} == {__file__}


def test_cursor_has_a_span_for_each_batch_and_is_no_parent(app: zkv.App, spans: Spans) -> None:
    orders = app.collection("orders")
    orders.insert_many([{"_id": number} for number in range(BATCH_DOCUMENTS + 1)])
    spans.begin()
    cursor = orders.find()
    with spans.page("first"):
        next(cursor)
        orders.count_documents({})
    with spans.page("rest"):
        assert len(cursor.to_list()) == BATCH_DOCUMENTS
    assert (spans.below("first"), spans.below("rest")) == (["find orders", "count_documents orders"], ["find orders"])


def test_searches_and_watchers_have_spans(app: zkv.App, spans: Spans) -> None:
    orders = app.client.documents("shop").orders
    orders.create_index([("note", "text")])
    watcher = orders.watch()
    orders.insert_one({"note": SECRET})
    spans.begin()
    with spans.page("page"):
        assert len(orders.search(SECRET).with_scores().to_list()) == 1
        next(orders.watch(after=watcher.token))
    assert spans.below("page")[:3] == ["search orders", "watch orders", "watch orders"]


def test_threads_have_their_own_spans(app: zkv.App, spans: Spans) -> None:
    together = Barrier(2)

    def page(name: str) -> None:
        with spans.page(name), app.client.transaction() as txn:
            together.wait(30)
            app.collection(name).within(txn).find_one({"_id": SECRET})
            txn.mget([SECRET])

    spans.begin()
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(page, "ab"))
    assert [spans.below(name) for name in "ab"] == [[f"find_one {name}", "mget default", "commit"] for name in "ab"]


def test_error_has_its_type_and_code_but_no_text(app: zkv.App, spans: Spans) -> None:
    orders = app.collection("orders", Order)
    orders.insert_one(Order(SECRET))

    def change(txn: zkv.Transaction) -> None:
        orders.within(txn).find_one({"id": SECRET})
        raise KeyError(SECRET)

    spans.begin()
    with pytest.raises(zkv.DocumentError, match=SECRET):
        orders.insert_one(Order(SECRET))
    with pytest.raises(KeyError):
        app.client.transact(change)
    failed = [span for span in spans.all() if not span.status.is_ok]
    assert [(span.attributes["error.type"], span.attributes.get("db.response.status_code")) for span in failed] == [
        ("zkv.documents.errors.DocumentError", "11000"),
        ("KeyError", None),
    ]
    assert spans.below("transact") == ["find_one orders", "rollback"]


def test_repeated_transaction_shows_its_conflict(app: zkv.App, spans: Spans) -> None:
    def change(txn: zkv.Transaction) -> None:
        if txn.get(SECRET) is None:
            with zkv.outside_transaction():
                app.client.put(SECRET, "1")
        txn.put(SECRET, "2")

    spans.begin()
    app.client.transact(change)
    assert spans.below("transact") == ["get default", "commit"] * 2
    assert [span.attributes.get("error.type") for span in spans.all()] == [None, "zkv.errors.Conflict", *[None] * 3]


@pytest.mark.slow
def test_report_names_its_tables(app: zkv.App, spans: Spans) -> None:
    pytest.importorskip("duckdb")
    app.collection("orders", Order).insert_one(Order(SECRET))
    query = f"SELECT count(*) AS n FROM orders WHERE note = '{SECRET}' AND id = ? -- {SECRET}"

    async def page() -> None:
        with spans.page("page"):
            assert await app.aio.sql(query, [SECRET]).to_list() == [{"n": 1}]
            with pytest.raises(zkv.InvalidRequest, match=SECRET):
                await app.aio.sql(f"SELECT * FROM {SECRET}").to_list()

    spans.begin()
    with spans.page("page"):
        assert app.sql(query, [SECRET]).to_list() == [{"n": 1}]
    asyncio.run(page())
    assert spans.below("page") == ["SELECT orders", "SELECT orders", "SELECT"]
    assert spans.all()[0].attributes["db.query.summary"] == "SELECT orders"


def test_tracing_is_off_without_a_provider(spans: Spans) -> None:
    assert not tracing.is_on()
    spans.begin()
    assert tracing.is_on()


@pytest.mark.slow
def test_calls_do_not_import_opentelemetry(zkv_client: zkv.Client) -> None:
    code = """import sys, zkv
shop = zkv.connect().documents("shop")
shop.transact(lambda shop: shop.orders.find().to_list())
print([name for name in sys.modules if "opentelemetry" in name])"""
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
