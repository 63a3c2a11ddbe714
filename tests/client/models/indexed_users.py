"""Processes that declare different indexes for one collection in memory."""

from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any

import zkv
from tests.documents.store.shop import USERS, Shop
from zkv import Index
from zkv.client.documents.blocking import Scope


@dataclass
class User:
    email: str
    phone: str | None = None


def process(shop: Shop, *indexes: Index | str) -> Any:
    def ask(request: Any, timeout_s: object = None) -> Any:
        return SimpleNamespace(result=partial(shop.memory.ask, request), error=lambda: None)

    store = shop.new_client()
    return zkv.Database(Scope(ask, lambda: store), "shop").collection("users", User, indexes=indexes)


def migrate(shop: Shop, users: Any) -> None:
    migration = shop.client.index_migration(USERS, users._declared.indexes.specs)
    shop.run(migration.apply())
    shop.run(migration.prune())
