"""TPC-B and TPC-C on collections with the methods of pymongo.

Each transaction is a generator that yields what a method has returned, and receives its result. So `run` can use
a blocking library, and `run_async` one for asyncio. `db` returns a collection within the transaction.
"""

from collections.abc import Callable, Generator
from contextlib import suppress
from typing import Any, Final

from tools.application.oltp.data import INDEXES, ITEMS, RolledBack, Row, Wanted, restocked

Database = Callable[[str], Any]
Calls = Generator[Any, Any, Any]


def run(calls: Calls) -> None:
    """Run calls of a blocking library."""
    result = None
    with suppress(StopIteration):
        while True:
            result = calls.send(result)


async def run_async(calls: Calls) -> None:
    """Run calls of a library for asyncio."""
    result = None
    with suppress(StopIteration):
        while True:
            result = await calls.send(result)


def fill(db: Database, table: str, rows: list[Row]) -> Calls:
    """Create a collection with its indexes, outside of a transaction."""
    for place, fields in enumerate(INDEXES.get(table, [])):
        yield db(table).create_index([(field, 1) for field in fields], unique=place == 0)
    yield db(table).insert_many(rows)


def _tpcb(db: Database, account: int, teller: int, branch: int, delta: int) -> Calls:
    yield db("account").update_one({"_id": account}, {"$inc": {"balance": delta}})
    found = yield db("account").find_one({"_id": account})
    yield db("teller").update_one({"_id": teller}, {"$inc": {"balance": delta}})
    yield db("branch").update_one({"_id": branch}, {"$inc": {"balance": delta}})
    yield db("ledger").insert_one({"account": account, "teller": teller, "branch": branch, "delta": delta})
    return found["balance"]


def _by_id(collection: Any, ids: list[int]) -> Calls:
    found = yield collection.find({"_id": {"$in": ids}}).to_list()
    return {one["_id"]: one for one in found}


def _new_order(db: Database, district_id: int, customer_id: int, wanted: Wanted) -> Calls:
    warehouse = yield db("warehouse").find_one({"_id": district_id // 10}, {"tax": 1})
    district = yield db("district").find_one_and_update({"_id": district_id}, {"$inc": {"next": 1}})
    customer = yield db("customer").find_one({"_id": customer_id}, {"discount": 1})
    items = yield from _by_id(db("item"), [item for item, _, _ in wanted])
    if len(items) < len(wanted):
        raise RolledBack
    stocks = yield from _by_id(db("stock"), [stock for _, stock, _ in wanted])
    lines = []
    for item, stock, sold in wanted:
        left = restocked(stocks[stock]["quantity"], sold)
        yield db("stock").update_one({"_id": stock}, {"$set": {"quantity": left}, "$inc": {"ytd": sold, "sales": 1}})
        amount, info = sold * items[item]["price"], stocks[stock]["data"][:24]
        lines.append({"item": item, "quantity": sold, "amount": amount, "info": info, "done": 0})
    key = {"district": district_id, "number": district["next"]}
    yield db("orders").insert_one(key | {"customer": customer_id, "carrier": 0, "lines": lines})
    yield db("new_order").insert_one(key)
    total = sum(line["amount"] for line in lines)
    return total * (100 - customer["discount"]) * (100 + warehouse["tax"] + district["tax"])


def _customer(db: Database, district: int, name_or_id: str | int) -> Calls:
    if isinstance(name_or_id, int):
        return (yield db("customer").find_one({"_id": name_or_id}))
    found = yield db("customer").find({"district": district, "last": name_or_id}, sort=[("first", 1)]).to_list()
    return found[(len(found) - 1) // 2]


def _payment(db: Database, district_id: int, home: int, name_or_id: str | int, amount: int) -> Calls:
    yield db("warehouse").update_one({"_id": district_id // 10}, {"$inc": {"ytd": amount}})
    warehouse = yield db("warehouse").find_one({"_id": district_id // 10}, {"address": 1})
    yield db("district").update_one({"_id": district_id}, {"$inc": {"ytd": amount}})
    district = yield db("district").find_one({"_id": district_id}, {"address": 1})
    customer = yield from _customer(db, home, name_or_id)
    change: Row = {"$inc": {"balance": -amount, "paid": amount}}
    if customer["bad"]:
        change["$set"] = {"data": f"{district_id} {amount} {customer['data']}"[:500]}
    yield db("customer").update_one({"_id": customer["_id"]}, change)
    data = warehouse["address"][:10] + district["address"][:10]
    entry = {"customer": customer["_id"], "district": district_id, "amount": amount, "data": data}
    yield db("history").insert_one(entry)


def _order_status(db: Database, district: int, name_or_id: str | int) -> Calls:
    customer = yield from _customer(db, district, name_or_id)
    order = yield db("orders").find_one({"customer": customer["_id"]}, sort=[("number", -1)])
    return customer["balance"], order["carrier"], order["lines"]


def _delivery(db: Database, warehouse: int, carrier: int) -> Calls:
    for district in range(10 * warehouse, 10 * warehouse + 10):
        oldest = yield db("new_order").find_one_and_delete({"district": district}, sort=[("number", 1)])
        if oldest is not None:
            change = {"$set": {"carrier": carrier, "lines.$[].done": 1}}
            order = yield db("orders").find_one_and_update({"district": district, "number": oldest["number"]}, change)
            total = sum(line["amount"] for line in order["lines"])
            yield db("customer").update_one({"_id": order["customer"]}, {"$inc": {"balance": total}})


def _stock_level(db: Database, district_id: int, threshold: int) -> Calls:
    district = yield db("district").find_one({"_id": district_id})
    newest = {"$gte": district["next"] - 20, "$lt": district["next"]}
    orders = yield db("orders").find({"district": district_id, "number": newest}, {"lines.item": 1}).to_list()
    assert len(orders) == 20, "a transaction has seen a part of another"
    stocks = {district_id // 10 * ITEMS + line["item"] for order in orders for line in order["lines"]}
    return (yield db("stock").count_documents({"_id": {"$in": [*stocks]}, "quantity": {"$lt": threshold}}))


TRANSACTIONS: Final[dict[str, Callable[..., Calls]]] = {
    "tpcb": _tpcb,
    "new_order": _new_order,
    "payment": _payment,
    "order_status": _order_status,
    "delivery": _delivery,
    "stock_level": _stock_level,
}


def function_for(name: str, body: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Wrap `body` in a function that is particular to the kind of transaction, as it is in an application.

    zkv's client learns from the earlier runs of a function, which it recognizes by its code.
    """
    functions = {
        "tpcb": lambda txn: body(txn),
        "new_order": lambda txn: body(txn),
        "payment": lambda txn: body(txn),
        "order_status": lambda txn: body(txn),
        "delivery": lambda txn: body(txn),
        "stock_level": lambda txn: body(txn),
    }
    return functions[name]
