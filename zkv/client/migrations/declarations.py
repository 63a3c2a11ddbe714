"""The models and migrations of an app. The blocking and the asyncio form of the app share them."""

import gc
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakKeyDictionary

from zkv.client.tasks.definitions import is_defined_again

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


class _Registered(NamedTuple):
    """A migration. It keeps its model registered."""

    collection: str
    migration: "Migration"
    function: Callable[..., Any]
    model: "Declaration[Any] | None"

    def replaces(self, old: "_Registered") -> bool:
        """Whether it repeats an earlier declaration, or comes from a notebook's cell that runs again."""
        if (old.collection, old.migration.name) != (self.collection, self.migration.name):
            return False
        has_same_filter = repr(old.migration.filter) == repr(self.migration.filter)
        return has_same_filter or is_defined_again(old.function, self.function)


class Declarations:
    """A model counts while the program has its handle, so a function can open collections any number of times."""

    def __init__(self) -> None:
        self._models: WeakKeyDictionary[Declaration[Any], None] = WeakKeyDictionary()
        self._migrations: list[_Registered] = []

    def add_collection(self, handle: "CollectionAttributes[Any] | TypedAttributes[Any, Any]") -> None:
        """Register a new handle, and let it take migrations."""
        model = getattr(handle, "_declared", None)
        if model is not None:
            self._models[model] = None
        add = partial(self._add_migration, handle.name, model, handle._scope.types)
        handle._scope = handle._scope._replace(add_migration=add)

    def include(self, other: "Declarations") -> None:
        """Add what another object of the same app has declared."""
        self._models.update(other._models)
        self._migrations += other._migrations

    def collections(self) -> dict[str, DeclaredCollection]:
        """Return the collections that have a model or a migration, by their names."""
        gc.collect()  # or a handle that the program has dropped would count by chance
        found: dict[str, DeclaredCollection] = defaultdict(DeclaredCollection)
        for reference in self._models.keyrefs():  # a copy, because other threads can open collections
            if (model := reference()) is not None:
                found[model.namespace.collection].models.append(model)
        for one in self._migrations:
            found[one.collection].migrations.append(one.migration)
        return dict(found)

    def _add_migration(
        self,
        collection: str,
        model: "Declaration[Any] | None",
        types: "PythonTypes",
        filter: Mapping[str, Any],
        function: Callable[..., Any],
    ) -> None:
        from zkv.client.migrations.functions import migration_of

        migration = migration_of(filter, function, types, "utc" if model is None else model.mapping.times)
        new = _Registered(collection, migration, function, model)
        replaced = [place for place, old in enumerate(self._migrations) if new.replaces(old)]
        for place in reversed(replaced):
            del self._migrations[place]
        self._migrations.insert(min(replaced, default=len(self._migrations)), new)
