"""The app of `memory`. It finds its cluster by ZKV_ADDRESS."""

from datetime import UTC, datetime

import zkv

TTL_S = 30

app = zkv.App("service", timeout_s=60)
products = app.collection("products")
orders = app.collection(
    "orders", per_tenant=True, indexes=[zkv.Index("product"), zkv.Index("at", expireAfterSeconds=TTL_S)]
)


@app.task(per_tenant=True)
def confirm(txn: zkv.Transaction, order: int) -> None:
    """Mark an order, unless it has expired."""
    orders.within(txn).update_one({"_id": order}, {"$set": {"confirmed": True}})


@app.memoize(ttl_s=TTL_S, per_tenant=True)
def orders_of(product: int) -> int:
    """Count the tenant's orders of a product."""
    return orders.count_documents({"product": product})


def place(txn: zkv.Transaction, order: int, product: int, note: bytes) -> None:
    """Store an order with its job, and count it in the shared product."""
    orders.within(txn).insert_one({"_id": order, "product": product, "note": note, "at": datetime.now(UTC)})
    products.within(txn).update_one({"_id": product}, {"$inc": {"sold": 1}}, upsert=True)
    confirm.within(txn).enqueue(order)
    orders_of.within(txn).invalidate(product)
