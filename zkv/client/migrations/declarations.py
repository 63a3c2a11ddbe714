"""The models and migrations of an app. The blocking and the asyncio form of the app share them."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from zkv.client.redefinitions import is_defined_again
from zkv.client.tenants.context import is_per_tenant
from zkv.core.apps.memoize.groupings import Grouping, Groupings
from zkv.errors import InvalidRequest

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.client.documents.blocking import CollectionAttributes
    from zkv.client.documents.declared_models import CollectionModels
    from zkv.client.models.indexes import DeclaredIndexes
    from zkv.client.models.methods import Declaration, TypedAttributes
    from zkv.documents.migrations import Migration
    from zkv.documents.python_types import PythonTypes
    from zkv.documents.store.layout.bson_codec import Document


@dataclass
class DeclaredCollection:
    """What all handles of one collection declare, in the order of the program."""

    models: "list[Declaration[Any]]" = field(default_factory=list)
    migrations: "list[Migration]" = field(default_factory=list)
    indexes: "list[DeclaredIndexes]" = field(
        default_factory=list
    )  # of each model, and of each handle of dicts with some
    per_tenant: bool = False
    old_release_stopped: bool = False  # so only these declarations write to the collection

    @property
    def declares_indexes(self) -> bool:
        """Whether the code says which indexes it has. A handle of dicts without `indexes` does not."""
        return bool(self.indexes)

    @property
    def specs(self) -> "list[Document]":
        """All declared indexes, as the store takes them."""
        return [spec for one in self.indexes for spec in one.specs]


class _Registered(NamedTuple):
    """A migration."""

    collection: str
    migration: "Migration"
    function: Callable[..., Any]

    def replaces(self, old: "_Registered") -> bool:
        """Whether it repeats an earlier declaration, or comes from a notebook's cell that runs again."""
        if (old.collection, old.migration.name) != (self.collection, self.migration.name):
            return False
        has_same_filter = repr(old.migration.filter) == repr(self.migration.filter)
        return has_same_filter or is_defined_again(old.function, self.function)


class Declarations:
    """What an app has declared. That counts whether or not its handle lives. The client has the models."""

    def __init__(self) -> None:
        self._models: dict[CollectionModels, str] = {}  # with the name of their collection
        self._indexes_of_dicts: dict[tuple[str, str], DeclaredIndexes] = {}  # by that name, and their description
        self._migrations: list[_Registered] = []
        self.per_tenant: dict[str, bool] = {}  # for each collection that has had a handle, by its name
        self.groupings: dict[bytes, Grouping] = {}  # of the cached functions with groups, by the keys of their rows
        self.catalogues: dict[bool, Any] = {}  # the cache of `reports.catalogues.catalogue_of`
        self._old_release_stopped = False

    def require_placement(self, name: str, per_tenant: object) -> None:
        """Raise InvalidRequest unless the collection may be opened with this option `per_tenant`."""
        if self.per_tenant.get(name, per_tenant) != is_per_tenant(per_tenant):
            advice = "give all its handles the same `per_tenant`; `app.client.documents(app.name)` has the shared ones"
            raise InvalidRequest(f"the collection {name} is declared both as shared and as per_tenant", advice=advice)

    def add_collection(
        self, handle: "CollectionAttributes[Any] | TypedAttributes[Any, Any]", *, per_tenant: bool = False
    ) -> None:
        """Register a new handle, and let it take migrations. Raises InvalidRequest if its indexes fit no others."""
        indexes, model = getattr(handle, "_indexes", None), getattr(handle, "_declared", None)
        declared = indexes if model is None else model.indexes
        if declared is not None and not declared.is_empty:
            self._require_possible(handle.name, declared, model)
        self.per_tenant[handle.name] = per_tenant
        if indexes is not None:
            self._indexes_of_dicts[handle.name, repr(indexes.specs)] = indexes
        if model is not None:
            self._models[model.beside] = handle.name
        add = partial(self._add_migration, handle.name, model, handle._scope.types)
        ttls = None if declared is None else declared.ttls_of(handle.name)
        handle._scope = handle._scope._replace(add_migration=add, ttls=ttls)

    def _require_possible(self, name: str, new: "DeclaredIndexes", model: "Declaration[Any] | None") -> None:
        """Refuse a handle whose indexes no migration could build beside those of the collection's other handles."""
        others = [one for (of, _), one in list(self._indexes_of_dicts.items()) if of == name]
        others += [one.indexes for models, of in list(self._models.items()) if of == name for one in _current(models)]
        try:
            new.require_possible_beside(others)
        except InvalidRequest:
            if model is not None:
                model.beside.remove(model)
            raise

    def add_groupings(self, of_function: Groupings) -> None:
        """Register the option `group` of a cached function."""
        if of_function.declared:
            self.groupings[of_function.key] = of_function.declared

    def include(self, other: "Declarations") -> None:
        """Add what another object of the same app has declared."""
        for name, per_tenant in other.per_tenant.items():
            self.require_placement(name, per_tenant)
        self.per_tenant.update(other.per_tenant)
        self._indexes_of_dicts.update(other._indexes_of_dicts)
        self._models.update(other._models)
        self._migrations += other._migrations
        self.groupings.update(other.groupings)

    def for_run(self, *, old_release_stopped: bool) -> "Declarations":
        """Return a copy for one run of a migration, whose caller knows whether another release still writes."""
        own = copy(self)
        own._old_release_stopped = old_release_stopped
        return own

    def collections(self) -> dict[str, DeclaredCollection]:
        """Return the collections that have a model, indexes or a migration, by their names."""
        found: dict[str, DeclaredCollection] = defaultdict(DeclaredCollection)
        for models, name in list(self._models.items()):  # a copy, because other threads can open collections
            for model in _current(models):
                found[name].models.append(model)
                found[name].indexes.append(model.indexes)
        for (name, _), indexes in list(self._indexes_of_dicts.items()):
            found[name].indexes.append(indexes)
        for one in self._migrations:
            found[one.collection].migrations.append(one.migration)
        for name, collection in found.items():
            collection.per_tenant = self.per_tenant[name]
            collection.old_release_stopped = self._old_release_stopped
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
        if model is not None and model.mapping.tag not in migration.filter:  # else it says itself which kinds it means
            migration = migration._replace(filter=model.mapping.of_exact_kind(migration.filter))
        new = _Registered(collection, migration, function)
        replaced = [place for place, old in enumerate(self._migrations) if new.replaces(old)]
        for place in reversed(replaced):
            del self._migrations[place]
        self._migrations.insert(min(replaced, default=len(self._migrations)), new)


def _current(models: "CollectionModels") -> "Iterator[Declaration[Any]]":
    """Yield the declarations that no later one has changed."""
    declared = models.declarations()
    for at, model in enumerate(declared):
        later = [one.indexes for one in declared[at + 1 :] if one.mapping.model is model.mapping.model]
        if not any(_changes(model.indexes, one) for one in later):
            yield model


def _changes(old: "DeclaredIndexes", new: "DeclaredIndexes") -> bool:
    """Whether a later declaration of a model gives one of its indexes other options, as a notebook's cell can."""
    return any(one["name"] == other["name"] and one != other for one in old.known_specs for other in new.known_specs)
