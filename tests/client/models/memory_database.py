"""A database of the synchronous client on the tests' memory."""

from functools import partial
from types import SimpleNamespace
from typing import Any

import zkv
from tests.documents.store.shop import Shop
from zkv.client.documents import Scope


def database(shop: Shop) -> zkv.Database:
    """Return the database `shop` of a new client."""

    def ask(request: Any, timeout_s: object = None) -> Any:
        return SimpleNamespace(result=partial(shop.memory.ask, request), error=lambda: None)

    store = shop.new_client()
    return zkv.Database(Scope(ask, lambda: store), "shop")


def holding(model: Any, *documents: dict[str, Any], indexes: Any = (), shop: Shop | None = None) -> Any:
    """Return the typed collection `things` with these stored documents, whose ids count from 0."""
    things = database(shop or Shop()).collection("things", model, indexes=indexes)
    things.ensure_indexes()
    things.raw.insert_many([{"_id": id, **one} for id, one in enumerate(documents)])
    return things
