"""Databases of the Python clients on the tests' memory."""

from functools import cache, partial
from types import SimpleNamespace
from typing import Any

import zkv
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope, application_store


def blocking_database(shop: Shop) -> zkv.Database:
    def ask(request: Any, timeout_s: object = None) -> Any:
        return SimpleNamespace(result=partial(shop.memory.ask, request), error=lambda: None)

    return zkv.Database(Scope(ask, cache(application_store)), "shop")


def async_database(shop: Shop) -> zkv.AsyncDatabase:
    async def ask(request: Any, timeout_s: object = None) -> Any:
        return shop.memory.ask(request)

    return zkv.AsyncDatabase(Scope(ask, cache(application_store)), "shop")
