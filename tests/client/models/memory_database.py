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
