"""Each kind of retryable write, and a shop to apply it to."""

from collections.abc import Callable
from typing import Any

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId

RETRY = RetryId(b"session-of-a-pal", 5)
ORDERS = Namespace("shop", "orders")
Write = Callable[[DocumentStore], Steps[Any]]


def insert(*documents: dict[str, Any], ordered: bool = True) -> Write:
    return lambda store: store.insert(USERS, documents, ordered=ordered, retry=RETRY)


def update(*statements: dict[str, Any], ordered: bool = True) -> Write:
    return lambda store: store.update(USERS, statements, ordered=ordered, retry=RETRY)


def pay(spec: dict[str, Any], amount: int = 10) -> dict[str, Any]:
    return {"q": spec, "u": {"$inc": {"money": -amount}}}


def user(identity: Any, **fields: Any) -> dict[str, Any]:
    return {"_id": identity, "name": f"user{identity}", "money": 15, **fields}


WRITES: dict[str, Write] = {
    "insert": insert(user(7)),
    "insert of a duplicate": insert(user(1)),
    "insert without ids": insert(*({"name": f"new{number}", "money": 1} for number in range(4)), ordered=False),
    "ordered insert": insert(*map(user, (5, 6, 7, 8, 1, 9))),
    "unordered insert": insert(*map(user, (5, 1, 6, 5, 7)), user(8, money=-1), user(9), ordered=False),
    "insert in pieces": insert(user(7, text="x" * 700), user(8, text="y" * 700)),
    "update by id": update(pay({"_id": 1})),
    "update by a query": update(pay({"name": "user2"})),
    "update without a match": update(pay({"money": 99}), pay({"_id": 1, "money": 99})),
    "refused update by id": update(pay({"_id": 1}, 20)),
    "refused update by a query": update(pay({"name": "user2"}, 20)),
    "update to a duplicate": update({"q": {"_id": 1}, "u": {"$set": {"name": "user2"}}}),
    "upsert of a lock": update({"q": {"_id": 1, "owner": None}, "u": {"$set": {"owner": "me"}}, "upsert": True}),
    "upsert by a query": update({**pay({"name": "new"}, -1), "upsert": True}),
    "ordered bulk": update(*(pay({"_id": one}) for one in (1, 2, 3, 1, 0))),
    "unordered bulk": update(*(pay({"_id": one}) for one in (1, 1, 2)), pay({"money": 15}), ordered=False),
    "delete": lambda store: store.delete(USERS, [{"q": {}, "limit": 1}, {"q": {"_id": 3}, "limit": 1}], retry=RETRY),
    "findAndModify": lambda store: store.find_and_modify(
        USERS, {"query": {"money": 15}, "update": {"$set": {"money": 0, "text": "x" * 700}}, "new": True}, retry=RETRY
    ),
    "refused findAndModify": lambda store: store.find_and_modify(
        USERS, {"query": {"money": 15}, "update": {"$inc": {"money": -20}}}, retry=RETRY
    ),
}


def new_shop(*, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"validator": {"money": {"$gte": 0}}}, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "unique": not is_sharded}]))
    shop.insert(*map(user, range(4)))
    return shop


def reply(result: Any) -> Any:
    return (result.code, result.what, result.details) if isinstance(result, DocumentError) else result
