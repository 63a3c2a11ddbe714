"""The transactions of TPC-B and TPC-C in an app, on one small warehouse and without conflicts."""

from functools import cache, partial
from typing import Any, Final

import zkv
from tools.application.oltp.data import ITEMS, Data, Row
from tools.application.oltp.transactions import TRANSACTIONS, Database, fill, function_for, run_async
from tools.costs.loads import Load, gather_leaders

_CALLS: Final = {  # each round has the same arguments, so that it does about the same work
    "TPC-B": ("tpcb", (1, 1, 1, 100)),
    "TPC-C New-Order": ("new_order", (0, 1, [(item, item, 1) for item in range(10)])),
    "TPC-C Payment": ("payment", (1, 1, "name1", 100)),
    "TPC-C Order-Status": ("order_status", (1, "name1")),
    "TPC-C Delivery": ("delivery", (0, 1)),
    "TPC-C Stock-Level": ("stock_level", (1, 15)),
}


async def transaction_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Fill the collections, and return the loads."""
    app, data = client.app("oltp"), Data(shrink=10)
    data.accounts, data.items = 10, 200
    db = cache(app.collection)
    for table, rows in (data.bank() | data.shop()).items():
        await run_async(fill(db, table, [*filter(_is_of_first_warehouse, rows)]))
    await gather_leaders(client)
    return {load: partial(_transact, app, db, *call) for load, call in _CALLS.items()}


def _is_of_first_warehouse(row: Row) -> bool:
    return bool(row.get("district", 0) < 10 and row.get("_id", 0) < ITEMS)


async def _transact(app: zkv.AsyncApp, db: Database, name: str, arguments: tuple[Any, ...], _number: int) -> None:
    async def attempt(txn: zkv.AsyncTransaction) -> None:
        await run_async(TRANSACTIONS[name](lambda table: db(table).within(txn), *arguments))

    await app.transact(function_for(name, attempt))
