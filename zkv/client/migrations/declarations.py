"""The models, migrations and cached functions of an app. The blocking and the asyncio form of the app share them."""

import gc
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.client.documents import CollectionAttributes
    from zkv.client.models.methods import Declaration, TypedAttributes
    from zkv.documents.migrations import Migration
    from zkv.documents.python_types import PythonTypes


@dataclass
class DeclaredCollection:
    """What all handles of one collection declare, in the order of the program."""

    models: "list[Declaration[Any]]" = field(default_factory=list)
    migrations: "list[Migration]" = field(default_factory=list)


class Declarations:
    """A model counts while the program has its handle, so a function can open collections any number of times."""

    def __init__(self) -> None:
        self.cached_functions: WeakSet[Any] = WeakSet()
        self._models: WeakKeyDictionary[Declaration[Any], None] = WeakKeyDictionary()
        self._migrations: dict[tuple[str, str, str], tuple[Migration, Declaration[Any] | None]] = {}

    def add_collection(self, handle: "CollectionAttributes[Any] | TypedAttributes[Any, Any]") -> None:
        """Register a new handle, and let it take migrations."""
        model = getattr(handle, "_declared", None)
        if model is not None:
            self._models[model] = None
        add = partial(self._add_migration, handle.name, model, handle._scope.types)
        handle._scope = handle._scope._replace(add_migration=add)

    def collections(self) -> dict[str, DeclaredCollection]:
        """Return the collections that have a model or a migration, by their names."""
        gc.collect()  # or a handle that the program has dropped would count by chance
        found: dict[str, DeclaredCollection] = defaultdict(DeclaredCollection)
        for reference in self._models.keyrefs():  # a copy, because other threads can open collections
            if (model := reference()) is not None:
                found[model.namespace.collection].models.append(model)
        for (name, _, _), (migration, _) in list(self._migrations.items()):
            found[name].migrations.append(migration)
        return dict(found)

    def _add_migration(
        self,
        collection: str,
        model: "Declaration[Any] | None",
        types: "PythonTypes",
        filter: Mapping[str, Any],
        function: Callable[..., Any],
    ) -> None:
        """A migration keeps its model registered, and replaces an earlier one with the same name and filter."""
        from zkv.client.migrations.functions import migration_of

        migration = migration_of(filter, function, types, "utc" if model is None else model.mapping.times)
        self._migrations[collection, migration.name, repr(migration.filter)] = migration, model
