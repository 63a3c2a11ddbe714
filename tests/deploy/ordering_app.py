"""An app for this release and the last one. `place_orders` runs until SIGTERM, and ends at the first failed request."""

import signal
import threading
import uuid

import zkv

app = zkv.App("shop", timeout_s=30)
orders = app.collection("orders")


@app.task
def ship(order: str) -> None:
    orders.update_one({"_id": order}, {"$set": {"shipped": True}})


def place_order() -> str:
    order = uuid.uuid4().hex

    def place(txn) -> None:
        orders.within(txn).insert_one({"_id": order, "shipped": False})
        ship.within(txn).enqueue(order)

    app.transact(place)
    assert orders.find_one({"_id": order}) is not None
    return order


def place_orders() -> None:
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    while not stopped.wait(0.25):
        print(place_order(), flush=True)  # noqa: T201


def print_shipped() -> None:
    print(*[order["_id"] for order in orders.find({"shipped": True})])  # noqa: T201
