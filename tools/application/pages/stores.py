"""The pages on each store. All have three copies and the same index, and return the same models."""

import asyncio
import json
from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import cache, partial
from importlib import import_module
from typing import Any, Final

import pymongo
from bson import Decimal128
from bson.codec_options import TypeDecoder, TypeRegistry

import zkv
from tools.application.pages import data
from tools.application.pages.data import ABSENT, MONTHS, NEWEST, OWN, TOP, Invoice
from tools.harness.rows import Prepared, Row, filled
from tools.harness.stores import Store

Pages = dict[str, Callable[[], Any]]
_OF_ZKV: Final = ("trips", "check", "insert")
PAGES: Final = ("one", "miss", "list", "count", "sums", "top", "unindexed", "export", *_OF_ZKV)
_QUICK: Final = ("one", "miss", "list", "trips")  # a turn calls each of these ten times
_WRITTEN: Final = 1_000  # invoices of the pages `insert` and `check`
_TABLE: Final = """CREATE TABLE invoice (
    id uuid PRIMARY KEY, account int, customer int, state text, made timestamptz, total numeric,
    lines jsonb, note text)"""


def on_zkv(store: Store, stored: list[Invoice]) -> Pages:
    """Use a typed collection, as the manual does. The sums go through `raw`, so that each release can run them."""
    client = store.client
    invoices = client.app("pages").collection("invoices", Invoice, indexes=[zkv.Index(data.INDEX)])
    invoices.insert_many(stored)
    second = client.app("second")
    checked = second.collection("checked", Invoice, indexes=[zkv.Index(data.INDEX)])
    checked.insert_many(stored[:_WRITTEN])
    client.documents("second").collection("trips", data.Trip).insert_many(data.trips(50))
    loop, awaited = store.bench.enter(asyncio.Runner()), zkv.AsyncApp("second", store.address, timeout_s=60)
    trips, numbers = awaited.collection("trips", data.Trip), iter(range(10**9))
    store.bench.stack.callback(lambda: loop.run(awaited.client.close()))

    def insert() -> int:
        new = client.documents("third").collection(f"new{next(numbers)}", Invoice)
        return len(new.insert_many(stored[:_WRITTEN]).inserted_ids)

    return {
        "one": lambda: invoices.find_one({"id": stored[7].id}),
        "miss": lambda: invoices.find_one({"id": ABSENT}),
        "list": lambda: invoices.find({"account": 1}, sort=NEWEST, limit=50).to_list(),
        "count": lambda: invoices.count_documents(OWN),
        "sums": lambda: _sums(invoices.raw.aggregate(MONTHS)),
        "top": lambda: _sums(invoices.raw.aggregate(TOP)),
        "unindexed": lambda: invoices.count_documents({"customer": 5, "state": data.State.OPEN}),
        "export": lambda: invoices.find({"account": 1}, sort=NEWEST).to_list(),
        "trips": lambda: loop.get_loop().run_until_complete(trips.find().to_list()),  # `run` calls repr on the result
        "check": lambda: (checked.name, second.migrate(check=True).passed),
        "insert": insert,
    }


class _Decimals(TypeDecoder):
    bson_type = Decimal128

    def transform_bson(self, value: Decimal128) -> Decimal:
        return value.to_decimal()


def on_mongodb(store: Store, stored: list[Invoice]) -> Pages:
    """Make the models of the dicts that pymongo returns."""
    registry = TypeRegistry([_Decimals()], fallback_encoder=Decimal128)
    options: dict[str, Any] = {"w": "majority", "tz_aware": True, "uuidRepresentation": "standard"}
    client = pymongo.MongoClient[Any](store.address, type_registry=registry, **options)
    invoices = store.bench.enter(client).pages.invoices
    invoices.create_index(data.INDEX)
    invoices.insert_many([{"_id": one.id} | one.model_dump(exclude={"id"}) for one in stored])

    def model(row: Any) -> Invoice | None:
        return None if row is None else Invoice(id=row.pop("_id"), **row)

    return {
        "one": lambda: model(invoices.find_one({"_id": stored[7].id})),
        "miss": lambda: model(invoices.find_one({"_id": ABSENT})),
        "list": lambda: list(map(model, invoices.find({"account": 1}, sort=NEWEST, limit=50))),
        "count": lambda: invoices.count_documents(OWN),
        "sums": lambda: {row["_id"]: row["sum"] for row in invoices.aggregate(MONTHS)},
        "top": lambda: {row["_id"]: row["sum"] for row in invoices.aggregate(TOP)},
        "unindexed": lambda: invoices.count_documents({"customer": 5, "state": "open"}),
        "export": lambda: list(map(model, invoices.find({"account": 1}, sort=NEWEST))),
    }


def on_postgres(store: Store, stored: list[Invoice]) -> Pages:
    """Make the models of the rows that psycopg returns. The lines are jsonb."""
    connection, as_models = store.postgres, import_module("psycopg.rows").class_row(Invoice)
    connection.execute("SET TIME ZONE UTC")
    connection.execute(_TABLE)
    with connection.cursor().copy("COPY invoice FROM STDIN") as copy:
        for one in stored:
            lines = json.dumps(one.model_dump(mode="json")["lines"])
            copy.write_row([*(one.model_dump() | {"state": one.state.value, "lines": lines}).values()])
    connection.execute("CREATE INDEX ON invoice (account, made DESC)")
    connection.execute("VACUUM ANALYZE invoice")

    def models(where: str, *values: Any) -> Any:
        return connection.cursor(row_factory=as_models).execute(f"SELECT * FROM invoice WHERE {where}", values)

    def own(columns: str, rest: str = "") -> Any:
        query = f"SELECT {columns} FROM invoice WHERE account = 1 AND made >= %s AND made < %s {rest}"
        return connection.execute(query, (data.START, data.YEAR))

    open_of_customer = "SELECT count(*) FROM invoice WHERE customer = 5 AND state = 'open'"
    return {
        "one": lambda: models("id = %s", stored[7].id).fetchone(),
        "miss": lambda: models("id = %s", ABSENT).fetchone(),
        "list": lambda: models("account = 1 ORDER BY made DESC LIMIT 50").fetchall(),
        "count": lambda: own("count(*)").fetchone()[0],
        "sums": lambda: dict(own("extract(month FROM made)::int, sum(total)", "GROUP BY 1").fetchall()),
        "top": lambda: dict(own("customer, sum(total)", "GROUP BY 1 ORDER BY 2 DESC LIMIT 10").fetchall()),
        "unindexed": lambda: connection.execute(open_of_customer).fetchone()[0],
        "export": lambda: models("account = 1 ORDER BY made DESC").fetchall(),
    }


def _sums(rows: Iterable[dict[str, Any]]) -> dict[int, Decimal]:
    return {row["_id"]: row["sum"].to_decimal() for row in rows}


STORES: Final = {"zkv": on_zkv, "postgres": on_postgres, "mongodb": on_mongodb}
_kept: Final = cache(data.invoices)  # they stand for the other objects of an application, which a full collection walks


@filled
def _pages(store: Store) -> Pages:
    return STORES[store.name](store, _kept(store.size))


def rows(_: int) -> dict[str, Row]:
    """Return the pages. The size of a store is its number of invoices."""

    def show(page: str, store: Store) -> Prepared:
        return Prepared(_pages(store)[page], 10 if page in _QUICK else 1)

    return {page: dict.fromkeys(["zkv"] if page in _OF_ZKV else STORES, partial(show, page)) for page in PAGES}
