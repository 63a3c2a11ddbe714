"""The reports on each store. Both have three copies, and an index of each tenant's invoices by their time."""

import gc
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any, Final
from uuid import UUID

from pydantic import TypeAdapter

import zkv
from tools.application.pages.data import Invoice, Line
from tools.application.reports.data import MEDIUM, REPORTS, Account, Report, accounts, invoices_by_tenant
from tools.harness.rows import Prepared, Row, filled
from tools.harness.stores import TIMEOUT_S, Store
from zkv.core.formats import apps
from zkv.testing import Cluster

Answer = list[tuple[Any, ...]]
SHARDS: Final = (1, 2, 4, 8, 16, 32, 64)
_APP: Final = "reports"
_WRITERS: Final = 8
_LINES: Final = TypeAdapter(list[Line])
_TABLES: Final = """
    SET TIME ZONE UTC;
    CREATE TABLE accounts (tenant text PRIMARY KEY, plan text);
    CREATE TABLE invoices (
        tenant text, id uuid, customer int, state text, made timestamptz, total numeric, lines jsonb)"""


def split_tenants(cluster: Cluster, client: zkv.Client, app: str, shards: int) -> None:
    """Divide the tenants of an app evenly among one of the numbers of SHARDS."""
    for partition in apps.partitions(app)[:: apps.PARTITIONS // shards][1:]:
        client.split_table(apps.TABLE, apps.app_prefix(partition)[: apps.DIGITS])
    cluster.wait_until_whole()


class Zkv:
    """An app with a typed collection for each tenant."""

    def __init__(self, store: Store, stored: dict[str, list[Invoice]]) -> None:
        self._store = store
        self.connect()
        self._accounts.insert_many(accounts([*stored]))
        with ThreadPoolExecutor(_WRITERS) as writers:
            list(writers.map(self._fill, stored, stored.values()))

    def connect(self) -> None:
        """Go on with a new client, which has no copy for reports yet. DuckDB is then imported."""
        self._client = self._store.bench.client(self._store.cluster, TIMEOUT_S)
        self._app = self._client.app(_APP)
        self._invoices = self._app.collection("invoices", Invoice, per_tenant=True, indexes=["made"])
        self._accounts = self._app.collection("accounts", Account)
        self._accounts.find_one()
        self._app.sql("SELECT 1").to_list()

    @filled
    def split(self, shards: int) -> None:
        """Divide the tenants evenly among this many shards."""
        split_tenants(self._store.cluster, self._client, _APP, shards)

    def update(self, tenant: str, invoice: UUID, total: Decimal) -> None:
        """Change the total of an invoice."""
        with self._app.tenant(tenant):
            self._invoices.update_one({"id": invoice}, {"$set": {"total": total}})

    def answer(self, report: Report) -> Answer:
        """Run the query by `app.sql`."""
        query = report.query.format(invoices="invoices", lines="unnest(lines) AS items(line)")
        with self._app.tenant(report.tenant):
            return [tuple(row.values()) for row in self._app.sql(query, all_tenants=report.tenant is None)]

    def sums(self, report: Report) -> Answer:
        """Run the pipeline in each of the report's tenants, and add their sums."""
        sums = Counter[Any]()
        for tenant in [report.tenant] if report.tenant else self._app.tenants:
            with self._app.tenant(tenant):
                rows = self._invoices.aggregate(report.pipeline or [])
                sums.update({tenant if row["_id"] is None else row["_id"]: row["sum"] for row in rows})
        return [(key, Decimal(one)) for key, one in sums.items()]

    def _fill(self, tenant: str, invoices: list[Invoice]) -> None:
        self._app.tenants.create(tenant)
        with self._app.tenant(tenant):
            self._invoices.insert_many(invoices)


class Postgres:
    """One table for all tenants, whose column leads the index. The lines are jsonb."""

    def __init__(self, store: Store, stored: dict[str, list[Invoice]]) -> None:
        self._connection = connection = store.postgres
        connection.execute(_TABLES)
        with connection.cursor().copy("COPY invoices FROM STDIN") as copy:
            for tenant, one in ((tenant, one) for tenant, some in stored.items() for one in some):
                lines = _LINES.dump_json(one.lines).decode()
                copy.write_row([tenant, one.id, one.customer, one.state.value, one.made, one.total, lines])
        with connection.cursor().copy("COPY accounts FROM STDIN") as copy:
            for account in accounts([*stored]):
                copy.write_row([account.tenant, account.plan])
        connection.execute("ALTER TABLE invoices ADD PRIMARY KEY (id); CREATE INDEX ON invoices (tenant, made)")
        connection.execute("VACUUM ANALYZE")

    def update(self, tenant: str, invoice: UUID, total: Decimal) -> None:
        """Change the total of an invoice."""
        self._connection.execute(
            "UPDATE invoices SET total = %s WHERE id = %s AND tenant = %s", [total, invoice, tenant]
        )

    def answer(self, report: Report) -> Answer:
        """Run the query, with a filter for its tenant."""
        own = f"(SELECT * FROM invoices WHERE tenant = '{report.tenant}') AS invoices" if report.tenant else "invoices"
        lines = "jsonb_to_recordset(lines) AS line(count int, price numeric)"
        return list(self._connection.execute(report.query.format(invoices=own, lines=lines)))


STORES: Final[dict[str, type[Zkv | Postgres]]] = {"zkv": Zkv, "postgres": Postgres}


def rows(reports: Sequence[str], shards: Sequence[int], small_tenants: int, large: int) -> dict[str, Row]:
    """Return the rows of these reports. Run them in their order, because the numbers of `shards` only rise."""
    ids, draw = dict[str, list[UUID]](), Random(3)  # each store makes the same writes

    @filled
    def with_invoices(store: Store) -> Zkv | Postgres:
        stored = invoices_by_tenant(large, small_tenants)
        ids.update({tenant: [one.id for one in some] for tenant, some in stored.items()})
        gc.freeze()  # no collection should walk these objects
        return STORES[store.name](store, stored)

    def timed(how: str, report: Report, count: int, store: Store) -> Prepared:
        own, tenant = with_invoices(store), report.tenant or MEDIUM
        if how == "write":
            own.update(tenant, draw.choice(ids[tenant]), Decimal(draw.randrange(10**6)).scaleb(-2))
        if isinstance(own, Zkv):
            own.split(count)
            if how == "pipeline":
                return Prepared(lambda: _highest(own.sums(report)))
            if how == "first":
                own.connect()
                return Prepared(lambda: _highest(own.answer(report)))
        return Prepared(lambda: own.answer(report) or sys.exit(f"this report is empty: {report.query}"))

    table: dict[str, Row] = {}
    for count in shards:
        for name in [name for name in reports if count == shards[0] or not REPORTS[name].tenant]:
            report, case = REPORTS[name], name if count == 1 else f"{name}, {count} shards"
            if report.pipeline and count == shards[0]:
                sides = {"pipeline": "pipeline", "zkv": "first"}
                table[f"{case}, first"] = {side: partial(timed, how, report, count) for side, how in sides.items()}
            table[case] = dict.fromkeys(STORES, partial(timed, "rest", report, count))
            table[f"{case}, after a write"] = dict.fromkeys(STORES, partial(timed, "write", report, count))
    return table


def _highest(sums: Answer) -> Answer:
    """Return what a report and its pipeline have in common: no such report has more than 20 rows."""
    return sorted(sums, key=lambda row: (-row[1], row[0]))[:20]
