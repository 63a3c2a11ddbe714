"""Users with money, and transactions that move it."""

from collections.abc import Generator
from typing import Any

import bson

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import Request
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.transactions.transaction import DocumentTransaction

ORDERS = Namespace("shop", "orders")


def found(shop: Shop, transaction: DocumentTransaction, **query: Any) -> list[dict[str, Any]]:
    """The users as the transaction sees them."""

    def steps() -> Generator[Request[Any], Any, list[bytes]]:
        cursor = yield from transaction.store.find(USERS, **query)
        batch: list[bytes] = []
        while not cursor.is_exhausted:
            batch += yield from cursor.next_batch(3)
        return batch

    return [bson.decode(content) for content in shop.run(transaction.within(steps()))]


def move(shop: Shop, transaction: DocumentTransaction, source: int, target: int, amount: int) -> None:
    """Move money from one user to another."""
    for user, change in ((source, -amount), (target, amount)):
        statement = {"q": {"_id": user}, "u": {"$inc": {"money": change}}}
        shop.run(transaction.within(transaction.store.update(USERS, [statement])))


def bank(*, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"money": 1}}]))
    shop.insert(*({"_id": number, "money": 10} for number in range(4)))
    return shop
