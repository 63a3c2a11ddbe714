"""A database of the synchronous client on the tests' memory."""

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

import zkv
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope, _run
from zkv.client.documents.declared_models import DeclaredModels
from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.report import MigrationReport


def database(shop: Shop) -> zkv.Database:
    """Return the database `shop` of a new client."""

    def ask(request: Any, timeout_s: object = None) -> Any:
        return SimpleNamespace(result=partial(shop.memory.ask, request), error=lambda: None)

    store = shop.new_client()
    return zkv.Database(Scope(ask, lambda: store, models=DeclaredModels()), "shop")


def of_app(shop: Shop) -> zkv.Database:
    """Return `database` as an app uses it, which hides expired documents."""
    return zkv.Database(database(shop)._scope._replace(per_tenant={}), "shop")


def migrate(*handles: Any, is_check: bool = False, old_release_stopped: bool = False) -> MigrationReport:
    """Migrate the documents of a collection for the models of these handles."""
    scope, models, report = handles[0]._scope, [one._declared for one in handles], MigrationReport(is_check)
    declared = DeclaredCollection(models, [], [one.indexes for one in models], old_release_stopped=old_release_stopped)
    run = CollectionRun(scope.client_store(), models[0].namespace, declared, report)
    _run(scope, run.documents(lambda *_: None))
    return report


def build_guard_indexes(handle: Any, *, prune: bool = False) -> None:
    """Build the hidden indexes of a collection as a migration does, and change no document."""
    scope, declared = handle._scope, handle._declared
    _run(scope, scope.client_store().renew_guard_indexes(declared.namespace, [declared.form], prune=prune))


def refused(text: str) -> Any:
    """Expect the error 67 with this text."""
    return pytest.raises(zkv.DocumentError, match=text, check=lambda error: error.code == 67)


def holding(model: Any, *documents: dict[str, Any], indexes: Any = (), shop: Shop | None = None) -> Any:
    """Return the typed collection `things` with these stored documents, whose ids count from 0."""
    things = database(shop or Shop()).collection("things", model, indexes=indexes)
    things.ensure_indexes()
    things.raw.insert_many([{"_id": id, **one} for id, one in enumerate(documents)])
    return things
