"""The app of `rolling_upgrade`. Programs and workers of the last release import this module too.

As a program, it places an order for each number on its input, and then prints the cached count of all orders.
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


app = zkv.App("upgraded")
orders = app.collection("orders", Order, indexes=[zkv.Index("number", unique=True)])


@app.task(name="confirm")
def confirm(txn: zkv.Transaction, number: int) -> None:
    """Record that this release has run the order's job."""
    orders.within(txn).update_one({"number": number}, {"$push": {"confirmed_by": zkv.__version__}})


@app.memoize(ttl_s=86_400, name="count_orders")
def count_orders() -> int:
    """Count all orders."""
    return orders.count_documents({})


def place(number: int, txn: zkv.Transaction) -> None:
    """Store an order with its job, and drop the cached count."""
    orders.within(txn).insert_one(Order(number, zkv.__version__))
    confirm.within(txn).enqueue(number)
    count_orders.within(txn).invalidate()


if __name__ == "__main__":
    for line in sys.stdin:
        app.transact(partial(place, int(line)))
        print(count_orders(), flush=True)
