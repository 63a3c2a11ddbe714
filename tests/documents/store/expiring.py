"""Collections with TTL indexes, and a slow model of what the handle of an app sees of them."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

import bson
from bson.datetime_ms import DatetimeMS

from tests.documents.store.shop import USERS, Shop
from zkv.documents.methods import CollectionMethods, CursorReader
from zkv.documents.store.document_store import DocumentStore

TTL = {"key": {"at": 1}, "expireAfterSeconds": 60}


def date(ms: int) -> datetime:
    """The date as the store returns it."""
    return bson.decode(bson.encode({"": DatetimeMS(ms)}))[""]


class Handle:
    """Runs the methods of the collection `users`, and reads cursors to their end."""

    def __init__(self, shop: Shop, store: DocumentStore, within: Any = lambda steps: steps) -> None:
        self._run = lambda steps: shop.run(within(steps))
        self._methods = CollectionMethods(store, USERS)

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments, **options: self._run(getattr(self._methods, name)(*arguments, **options))

    def find(self, filter: Any, projection: Any = None, sort: Any = None, **options: Any) -> list[dict[str, Any]]:
        return list(self._results(CursorReader(lambda: self._methods.find(filter, projection, sort, **options))))

    def aggregate(self, *stages: Any) -> list[dict[str, Any]]:
        return list(self._results(CursorReader(lambda: self._methods.aggregate(list(stages)))))

    def _results(self, reader: CursorReader) -> Iterator[dict[str, Any]]:
        while (steps := reader.next_read()) is not None:
            self._run(steps)
            yield from reader.take_all()


def handles(*indexes: dict[str, Any], shop: Shop | None = None) -> tuple[Shop, Handle, Handle]:
    """Return a shop with these indexes, the handle of an app, and one that sees what is stored."""
    shop = shop or Shop()
    shop.run(shop.client.create_indexes(USERS, indexes))
    return shop, Handle(shop, shop.client.of_app), Handle(shop, shop.client)


def has_expired(document: dict[str, Any], indexes: list[dict[str, Any]], now_ms: int) -> bool:
    """The rule of the manual, for top-level fields and partial filters of equalities."""
    for index in indexes:
        wanted = index.get("partialFilterExpression", {})
        if "expireAfterSeconds" in index and all(document.get(name) == value for name, value in wanted.items()):
            [value] = [document.get(name) for name in index["key"]]
            dates = [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, datetime)]
            if dates and min(dates) <= date(now_ms - index["expireAfterSeconds"] * 1_000):
                return True
    return False
