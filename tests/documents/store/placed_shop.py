"""A store whose collection has a placement, and checks of its requests and rows."""

from collections.abc import Callable
from typing import Any

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import CommitRequest
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Collection


def placed(count: int = 0, tenants: str = "ab", key: Any = None, **options: Any) -> Shop:
    shop = Shop()
    shop.run(shop.client.shard_collection(USERS, key or {"t": 1, "at": 1}, **options))
    shop.insert(*[{"_id": n, "t": tenants[n % len(tenants)], "at": n} for n in range(count)])
    return shop


def layout(shop: Shop) -> Collection:
    return shop.run(shop.client._state.catalogue.current(USERS))


def asked(shop: Shop, call: Callable[[], object]) -> list[set[int]]:
    """The buckets of each request of a call. Each bucket can be a shard."""
    found = []

    def note(request: Any) -> None:
        items = [item for _, item in request.items] if isinstance(request, CommitRequest) else request.items
        rows = [one if isinstance(one, bytes) else getattr(one, "key", None) or one.start for one in items]
        found.append(set(map(keys.bucket_number_of, rows)))

    shop.memory.before = note
    call()
    shop.memory.before = lambda request: None
    return found


def is_valid(shop: Shop) -> bool:
    return shop.run(shop.client.validate(USERS))["valid"]
