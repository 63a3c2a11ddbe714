"""The app of `rolling_upgrade`. Programs and workers of the last release import this module too.

As a program, it places an order for each number on its input, and then prints the cached count of all orders.
Each order has a receipt in one of the tenants, under a text index. The program finds the last two by a search.
"""

import sys
from dataclasses import dataclass, field
from functools import partial

import zkv


@dataclass
class Order:
    """An order, with the release that has placed it and those that have run its job."""

    number: int
    placed_by: str
    confirmed_by: list[str] = field(default_factory=list)


@dataclass
class Receipt:
    """The receipt of an order, with the number of jobs that have sent it."""

    number: int
    text: str
    sent: int = 0


app = zkv.App("upgraded")
orders = app.collection("orders", Order, indexes=[zkv.Index("number", unique=True)])
receipts = app.collection("receipts", Receipt, per_tenant=True, indexes=[zkv.Index([("text", "text")]), "number"])


@app.task(name="confirm")
def confirm(txn: zkv.Transaction, number: int) -> None:
    """Record that this release has run the order's job."""
    orders.within(txn).update_one({"number": number}, {"$push": {"confirmed_by": zkv.__version__}})


@app.task(name="send", per_tenant=True)
def send(txn: zkv.Transaction, number: int) -> None:
    """Count this job in the receipt, and change its indexed text."""
    change = {"$inc": {"sent": 1}, "$set": {"text": f"sent off n{number}x"}}
    receipts.within(txn).update_one({"number": number}, change)


@app.memoize(ttl_s=86_400, name="count_orders")
def count_orders() -> int:
    """Count all orders."""
    return orders.count_documents({})


def tenant_of(number: int) -> str:
    """Return the tenant of an order. New tenants keep arriving, and a third of the orders go to the first one."""
    return f"shop{number // 25 if number % 3 else 0}"


def place(number: int, txn: zkv.Transaction) -> None:
    """Store an order and its receipt with their jobs, and drop the cached count."""
    orders.within(txn).insert_one(Order(number, zkv.__version__))
    confirm.within(txn).enqueue(number)
    count_orders.within(txn).invalidate()
    app.tenants.within(txn).create(tenant_of(number))
    with app.tenant(tenant_of(number)):
        receipts.within(txn).insert_one(Receipt(number, f"waiting n{number}x"))
        send.within(txn).enqueue(number)


def require_found(number: int) -> None:
    """Search for the receipt of an order, while its job may change the text."""
    with app.tenant(tenant_of(number)):
        found = [one.number for one in receipts.search(f"n{number}x")]
    assert found == [number], f"{zkv.__version__} finds the receipts {found} for the order {number}"


if __name__ == "__main__":
    for placed in map(int, sys.stdin):
        app.transact(partial(place, placed))
        require_found(placed)
        require_found(max(placed - 1, 0))
        print(count_orders(), flush=True)
