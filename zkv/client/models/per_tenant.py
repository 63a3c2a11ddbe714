"""The handles of collections that are `per_tenant`.

Such a handle belongs to no tenant. At each call, `_bound` makes an ordinary handle of the collection in the database of
the current tenant, and that one does the work. So all that a call returns, also a coroutine, keeps this tenant.
"""

import inspect
from collections.abc import Callable
from functools import lru_cache, wraps
from typing import Any

from zkv.client.documents.aio import AsyncCollection
from zkv.client.documents.blocking import Collection, CollectionAttributes, Scope
from zkv.client.models.aio import AsyncTypedCollection
from zkv.client.models.blocking import TypedCollection
from zkv.client.models.indexed_dicts import IndexedMethods
from zkv.client.models.indexes import DeclaredIndexes, Indexes
from zkv.client.models.methods import TENANTS_KEPT, Declaration, TypedAttributes, require_no_options
from zkv.client.models.values import Times
from zkv.client.tenants.context import current_tenant
from zkv.client.unawaited_writes import is_async
from zkv.documents.store.layout.collection import Namespace


def _in_current_tenant[C: type](handle: C) -> C:
    """Decorate a class: each method of its `_ordinary` handle runs on `_bound()`."""
    for name, member in vars(vars(handle)["_ordinary"]).items():
        if inspect.isfunction(member) and not name.startswith("_"):
            setattr(handle, name, _forwarded(member))
    return handle


def _forwarded(method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    def forward(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return method(self._bound(), *args, **kwargs)

    if is_async(method):
        inspect.markcoroutinefunction(forward)
    return forward


def _current(scope: Scope[Any], namespace: Namespace) -> tuple[Scope[Any], str]:
    """Return the scope and the database of the current tenant."""
    tenant = current_tenant(namespace.database, f"the collection {namespace.collection}")
    return scope._replace(tenant=tenant), tenant.database


class DictsPerTenant(CollectionAttributes[Any]):
    """The base of the handles of dicts. Their `_namespace` has the name of the app."""

    _ordinary: Callable[..., CollectionAttributes[Any]]

    def __init__(self, scope: Scope[Any], namespace: Namespace, indexes: DeclaredIndexes | None = None) -> None:
        super().__init__(scope, namespace)
        self._indexes = indexes
        self._indexes_in = None if indexes is None else lru_cache(TENANTS_KEPT)(lambda _: indexes.for_tenant())

    def _bound(self) -> CollectionAttributes[Any]:
        scope, database = _current(self._scope, self._namespace)
        namespace = Namespace(database, self.name)
        if self._indexes_in is None:
            return self._ordinary(scope, namespace)
        indexes = self._indexes_in(database)
        return self._ordinary(scope, namespace, lambda scope: IndexedMethods(scope, namespace, indexes))


class _ModelsPerTenant[M](TypedAttributes[Any, M]):
    """The base of the typed handles. The namespace of their declaration has the name of the app."""

    _ordinary: Callable[..., TypedAttributes[Any, M]]

    def _bound(self) -> TypedAttributes[Any, M]:
        scope, database = _current(self._scope, self._declared.namespace)
        return self._ordinary(scope, self._declared.in_database(database))

    def _raw(self) -> tuple[Scope[Any], Namespace]:
        return self._scope.raw(self._declared.raw_types), self._declared.namespace


@_in_current_tenant
class PerTenantCollection(DictsPerTenant, Collection):
    """A Collection of the current tenant."""

    _ordinary = Collection


@_in_current_tenant
class AsyncPerTenantCollection(DictsPerTenant, AsyncCollection):
    """An AsyncCollection of the current tenant."""

    _ordinary = AsyncCollection


@_in_current_tenant
class PerTenantTypedCollection[M](_ModelsPerTenant[M], TypedCollection[M]):
    """A TypedCollection of the current tenant."""

    _ordinary = TypedCollection

    @property
    def raw(self) -> Collection:
        """This collection with dicts and stored names. It also uses the tenant of each call."""
        return PerTenantCollection(*self._raw())


@_in_current_tenant
class AsyncPerTenantTypedCollection[M](_ModelsPerTenant[M], AsyncTypedCollection[M]):
    """An AsyncTypedCollection of the current tenant."""

    _ordinary = AsyncTypedCollection

    @property
    def raw(self) -> AsyncCollection:
        """This collection with dicts and stored names. It also uses the tenant of each call."""
        return AsyncPerTenantCollection(*self._raw())


def open_per_tenant(
    shared: Collection | AsyncCollection, model: type[Any] | None, indexes: Indexes, times: Times, tag: str | None
) -> Any:
    """Return the handle that has the client and the name of `shared`, but is `per_tenant`."""
    scope, namespace, is_blocking = shared._scope, shared._namespace, isinstance(shared, Collection)
    if model is not None:
        declared = Declaration(scope, namespace, model, indexes, times, tag, per_tenant=True)
        return (PerTenantTypedCollection if is_blocking else AsyncPerTenantTypedCollection)(scope, declared)
    require_no_options((), times, tag)
    of_dicts = DeclaredIndexes(str(namespace), None, indexes, scope.types) if indexes else None
    return (PerTenantCollection if is_blocking else AsyncPerTenantCollection)(scope, namespace, of_dicts)
