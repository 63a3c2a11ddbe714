"""The pages on each store. All have three copies and the same index, and return the same models."""

import asyncio
import json
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from decimal import Decimal
from importlib import import_module
from typing import Any, Final

import pymongo
from bson import Decimal128
from bson.codec_options import TypeDecoder, TypeRegistry

import zkv
from tools.application.on_mongodb import ReplicaSet
from tools.application.on_postgres import WithStandbys
from tools.application.pages import data
from tools.application.pages.data import ABSENT, MONTHS, NEWEST, OWN, TOP, Invoice
from zkv.testing import Cluster

Pages = dict[str, Callable[[], Any]]
_WRITTEN: Final = 1_000  # invoices of the pages `insert` and `check`
_TABLE: Final = """CREATE TABLE invoice (
    id uuid PRIMARY KEY, account int, customer int, state text, made timestamptz, total numeric,
    lines jsonb, note text)"""


def on_zkv(stack: ExitStack, stored: list[Invoice]) -> Pages:
    """Use a typed collection, as the manual does. The sums go through `raw`, so that each release can run them."""
    cluster = stack.enter_context(Cluster())
    client = stack.enter_context(cluster.client(timeout_s=60))
    invoices = client.app("pages").collection("invoices", Invoice, indexes=[zkv.Index(data.INDEX)])
    invoices.insert_many(stored)
    second = client.app("second")
    checked = second.collection("checked", Invoice, indexes=[zkv.Index(data.INDEX)])
    checked.insert_many(stored[:_WRITTEN])
    client.documents("second").collection("trips", data.Trip).insert_many(data.trips(50))
    loop, awaited = stack.enter_context(asyncio.Runner()), zkv.AsyncApp("second", cluster.address, timeout_s=60)
    trips, numbers = awaited.collection("trips", data.Trip), iter(range(10**9))
    stack.callback(lambda: loop.run(awaited.client.close()))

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


def on_mongodb(stack: ExitStack, stored: list[Invoice]) -> Pages:
    """Make the models of the dicts that pymongo returns."""
    registry = TypeRegistry([_Decimals()], fallback_encoder=Decimal128)
    options: dict[str, Any] = {"w": "majority", "tz_aware": True, "uuidRepresentation": "standard"}
    client = pymongo.MongoClient[Any](ReplicaSet(stack).address, type_registry=registry, **options)
    invoices = stack.enter_context(client).pages.invoices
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


def on_postgres(stack: ExitStack, stored: list[Invoice]) -> Pages:
    """Make the models of the rows that psycopg returns. The lines are jsonb."""
    psycopg, as_models = import_module("psycopg"), import_module("psycopg.rows").class_row(Invoice)
    connection = stack.enter_context(psycopg.connect(WithStandbys(stack).address, autocommit=True))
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
