"""TPC-C's mix, in one app without tenants or with a tenant for each warehouse.

Each tenant has a copy of the items. 15 % of the Payments and about 10 % of the New-Orders use two warehouses.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import cache, partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final

import zkv
from tools.application.oltp import transactions
from tools.application.oltp.data import ITEMS, Data, Row, Tables
from tools.application.oltp.invariants import Outcomes, invariants
from tools.harness.loads import run_callers
from tools.scaling.callers import Callers
from tools.scaling.loads import CALLERS, TIMEOUT_S, Task

_TABLES: Final = ("item", "warehouse", "stock", "history", "district", "customer", "orders", "new_order")
_TERMINALS: Final = 9  # of each process
_ITEMS: Final = 200
_CUSTOMERS: Final = 21  # of each district; a Stock-Level needs 20 orders


class Warehouses:
    """The app of one of the two loads."""

    def __init__(self, task: Task) -> None:
        self.app = zkv.AsyncApp(task.load, task.address, timeout_s=TIMEOUT_S)
        self.data = Data(10, task.warehouses)
        self.data.items, self.data.customers = _ITEMS, _CUSTOMERS
        self._has_tenants = task.has_tenants
        self._collection = cache(partial(self.app.collection, per_tenant=task.has_tenants))
        self._rng = Random()

    def warehouse_of(self, table: str, row: Row) -> int | None:
        """Return the warehouse that a row or a filter names, if it names one."""
        if "district" in row:
            return int(row["district"]) // 10
        ids = {"warehouse": 1, "district": 10, "customer": 10 * self.data.customers, "stock": ITEMS}
        return row["_id"] // ids[table] if table in ids and isinstance(row.get("_id"), int) else None

    async def fill(self) -> None:
        """Create the tenants, collections and rows."""
        tables = self.data.shop()

        async def fill_tenant(warehouse: int) -> None:
            await self.app.tenants.create(warehouse)
            with self.app.tenant(warehouse):
                for table, rows in tables.items():
                    if own := [dict(row) for row in rows if self.warehouse_of(table, row) in (warehouse, None)]:
                        await transactions.run_async(transactions.fill(self._collection, table, own))

        if self._has_tenants:
            await run_callers(4, fill_tenant, range(self.data.warehouses))
            return
        for table, rows in tables.items():
            await transactions.run_async(transactions.fill(self._collection, table, rows))

    async def broken_invariants(self, outcomes: Outcomes) -> list[str]:
        """Read all rows, and return the names of the invariants that do not hold."""
        tables: Tables = defaultdict(list)
        for warehouse in range(self.data.warehouses if self._has_tenants else 1):
            with self.app.tenant(warehouse):  # a shared collection ignores it
                for table in _TABLES:
                    tables[table] += await self._collection(table).find({}).to_list()
        return [name for name, holds in invariants(self.data, tables, outcomes) if not holds]

    async def look_up(self, warehouse: int) -> None:
        """Let this process find the collections of a warehouse."""
        with self.app.tenant(warehouse):
            for table in _TABLES:
                await self._collection(table).find_one({"_id": -1})

    def next_call(self) -> tuple[str, Awaitable[object]]:
        """Choose a transaction of the mix."""
        name, arguments = self.data.call("mix", self._rng)
        home = arguments[0] if name == "delivery" else arguments[0] // 10

        async def attempt(txn: zkv.AsyncTransaction) -> None:
            def collection(table: str) -> Any:
                if self._has_tenants:
                    return _InTenants(self, table, lambda: self._collection(table).within(txn), home)
                return self._collection(table).within(txn)

            await transactions.run_async(transactions.TRANSACTIONS[name](collection, *arguments))

        return name, self.app.transact(transactions.function_for(name, attempt))


class _InTenants:
    """A collection whose methods run in the tenant that their first argument names, or else in `home`."""

    def __init__(self, warehouses: Warehouses, table: str, collection: Callable[[], Any], home: int) -> None:
        self._warehouses = warehouses
        self._table = table
        self._collection = collection
        self._home = home

    def _tenant(self, row: Row) -> int:
        named = self._warehouses.warehouse_of(self._table, row)
        return self._home if named is None else named

    def __getattr__(self, method: str) -> Callable[..., Awaitable[object]]:
        async def call(row: Row, *arguments: object, **options: object) -> object:
            with self._warehouses.app.tenant(self._tenant(row)):
                return await getattr(self._collection(), method)(row, *arguments, **options)

        return call

    def find(self, wanted: Row, *arguments: object, **options: object) -> SimpleNamespace:
        """Return a cursor with only `to_list`. A list of ids is divided among its tenants."""
        ids = defaultdict[int, list[int]](list)
        for one in wanted.get("_id", {}).get("$in", ()):
            ids[self._tenant({"_id": one})].append(one)
        filters = {tenant: {"_id": {"$in": own}} for tenant, own in ids.items()} or {self._tenant(wanted): wanted}

        async def to_list() -> list[Row]:
            found = []
            for tenant, own in filters.items():
                with self._warehouses.app.tenant(tenant):
                    found += await self._collection().find(own, *arguments, **options).to_list()
            return found

        return SimpleNamespace(to_list=to_list)


async def create(task: Task) -> None:
    """Fill the app of the load."""
    warehouses = Warehouses(task)
    await warehouses.fill()
    await warehouses.app.client.close()


async def broken_invariants(task: Task, outcomes: Outcomes) -> list[str]:
    """Return the names of the invariants that do not hold after transactions with these outcomes."""
    warehouses = Warehouses(task)
    broken = await warehouses.broken_invariants(outcomes)
    await warehouses.app.client.close()
    return broken


async def callers(task: Task) -> Callers:
    """Return the terminals of one process."""
    warehouses = Warehouses(task)
    await run_callers(CALLERS, warehouses.look_up, range(task.warehouses))
    return Callers(_TERMINALS, warehouses.next_call)
