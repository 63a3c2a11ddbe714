"""Memoized functions that are `per_tenant`. The rules are in `zkv.core.apps.memoize.tenants`.

Each use takes the current tenant at once, also if it is awaited later.
"""

import inspect
from collections.abc import Callable, Coroutine
from functools import partial, wraps
from typing import Any, Protocol

from zkv.client.memoize.enclosing import ENCLOSING, report_failure
from zkv.client.memoize.memoized import (
    AsyncMemoized,
    Memoized,
    MemoizedTransaction,
    _Client,
    _Function,
    refused_at_call,
)
from zkv.client.runners import run, run_async
from zkv.client.tenants.context import current_tenant, no_tenant, tenant_if_set
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.core.apps.memoize.entry import Hit, MemoEntry
from zkv.core.apps.memoize.groupings import Grouping
from zkv.core.apps.memoize.sources import Keys, StoredRows, read_rows
from zkv.core.apps.memoize.tenants import TenantResults, in_all_tenants
from zkv.core.apps.tenants.tenant import Found, KnownTenants, Outdated
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.core.formats import apps, tenants
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.errors import InvalidRequest


class _AppClient(_Client, Protocol):
    """The connection of either form of an app."""

    @property
    def known_tenants(self) -> KnownTenants: ...


class _Attempt[**P, R](_Function[P, R]):
    """A memoized function for one call in the tenant that was `found`. Its `_read` raises Outdated."""

    def __init__(self, function: _Function[P, R], results: TenantResults, found: Found) -> None:
        vars(self).update(vars(function))
        self._results, self._row, self._tenant = results, found, results.tenant

    def _keys_of(self, args: tuple[object, ...], kwargs: dict[str, object], grouping: Grouping) -> tuple[Keys, Keys]:
        own, groups = super()._keys_of(args, kwargs, grouping)
        return self._moved(own), self._moved(groups)

    def _with_second_row(self, own: Keys, form: str) -> Keys:
        return *self._moved(super()._with_second_row(own, form)[:1]), *own

    def _moved(self, keys: Keys) -> Keys:
        return tuple([key if key == self._keys.unstored else self._results.key(self._row, key) for key in keys])

    def _read_with_tenant(self, keys: Keys) -> Any:
        return self._client._prepared_read(read_rows(apps.TABLE, (*keys, self._results.tenant.key)))

    def _confirmed(self, keys: Keys, rows: StoredRows) -> Any:
        """Return what `_Function._read` would."""
        self._results.confirm(self._row, rows)
        row = rows[keys[0]]
        return rows if keys[1:] or ENCLOSING.get() else row and unpack_row_with_ttl(row)[0].value

    def _found(self, own: Keys, groups: Keys, read: Any, form: str, taken: bytes) -> Hit[R] | MemoEntry[R] | None:
        entry = super()._found(own, groups, read, form, taken)
        if isinstance(entry, MemoEntry):
            entry.send_result = partial(self._results.store, self._row, needs_version=bool(ENCLOSING.get()))
            entry.tenant_key = self._results.tenant.key
        return entry


class _BlockingAttempt[**P, R](_Attempt[P, R], Memoized[P, R]):
    def _read(self, own: Keys, groups: Keys) -> Any:
        return self._confirmed(own + groups, self._read_with_tenant(own + groups))


class _AsyncAttempt[**P, R](_Attempt[P, R], AsyncMemoized[P, R]):
    async def _read(self, own: Keys, groups: Keys) -> Any:
        return self._confirmed(own + groups, await self._read_with_tenant(own + groups))


class _InTransaction[**P](MemoizedTransaction[P]):
    _results: TenantResults

    def _delete(self, *keys: bytes) -> None:
        self._results.delete_at_commit(self._txn._buffer, keys)

    def _place(self) -> int:
        return id(self._results.tenant)

    def _sweep(self) -> Steps[None]:
        return self._results.sweep_before_commit(self._txn._buffer, self._groups.groupings)


class _PerTenant[**P, R](_Function[P, R]):
    """The base of both kinds of function."""

    _client: _AppClient

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        longest = tenants.data_prefix(self._keys.app, "0" * tenants.ID_DIGITS)
        ops.key_bytes(tenants.moved_to(longest, self._keys.app, self._keys.unstored))  # it refuses a long name

    def within(self, txn: TransactionWrites) -> MemoizedTransaction[P]:
        """Return this function in a transaction, and in the current tenant."""
        joined: _InTransaction[P] = _InTransaction(txn, apps.TABLE, self._keys, self._groups)
        joined._results = self._current()
        txn._admit(self._client.ask)
        return joined

    def _current(self) -> TenantResults:
        tenant = current_tenant(self._keys.app, f"the cached function {self._keys.name}")
        return TenantResults(tenant, self._client.known_tenants)

    def _invalidate(self, /, *args: object, **kwargs: object) -> Steps[None]:
        return self._current().delete(tuple(self._keys.to_invalidate(args, kwargs)))

    def _invalidate_group(self, value: object) -> Steps[None]:
        return self._current().delete_generation(self._groups.of_group(value), self._groups.groupings)

    def _invalidate_all(self, *, all_tenants: bool | None = None) -> Steps[None]:
        app = self._keys.app
        if not isinstance(all_tenants, bool | None):
            raise InvalidRequest(f"all_tenants must be True or False, not {all_tenants!r}")
        if all_tenants:
            return in_all_tenants(app, self._invalidate_all_in)
        if tenant_if_set(app) is None:
            what = no_tenant(app, f"the cached function {self._keys.name}").what
            raise InvalidRequest(what, advice="use `with app.tenant(name):`, or `invalidate_all(all_tenants=True)`")
        return self._invalidate_all_in(self._current())

    def _invalidate_all_in(self, results: TenantResults) -> Steps[None]:
        if self._groups.of_function:
            return results.delete_generation(self._groups.of_all(), self._groups.groupings)
        return results.delete_all(self._keys.prefixes, self._keys.is_of_call)


def _blocking(public: Callable[..., Any], steps: Callable[..., Steps[None]]) -> Any:
    @wraps(public)
    def method(self: _PerTenant[..., Any], /, *args: Any, **kwargs: Any) -> None:
        refuse_plain_write(self._client.ask)
        run(self._client.ask, steps(self, *args, **kwargs))

    return method


async def _write(function: _PerTenant[..., Any], steps: Steps[None]) -> None:
    refuse_plain_write(function._client.ask)
    await run_async(function._client.ask, steps)


def _awaited(public: Callable[..., Any], steps: Callable[..., Steps[None]]) -> Any:
    @wraps(public)
    def method(self: _PerTenant[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, None]:
        return _write(self, steps(self, *args, **kwargs))

    return refused_at_call(method)


class PerTenantMemoized[**P, R](_PerTenant[P, R], Memoized[P, R]):
    """A Memoized whose results are those of the current tenant."""

    invalidate = _blocking(Memoized.invalidate, _PerTenant._invalidate)
    invalidate_group = _blocking(Memoized.invalidate_group, _PerTenant._invalidate_group)
    invalidate_all = _blocking(Memoized.invalidate_all, _PerTenant._invalidate_all)

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        results = self._current()
        found = results.cached()
        while True:
            try:
                return _BlockingAttempt(self, results, found or run(self._client.ask, results.read()))(*args, **kwargs)
            except Outdated:
                found = None
            except BaseException:
                report_failure()
                raise


class AsyncPerTenantMemoized[**P, R](_PerTenant[P, R], AsyncMemoized[P, R]):
    """An AsyncMemoized whose results are those of the current tenant."""

    invalidate = _awaited(AsyncMemoized.invalidate, _PerTenant._invalidate)
    invalidate_group = _awaited(AsyncMemoized.invalidate_group, _PerTenant._invalidate_group)
    invalidate_all = _awaited(AsyncMemoized.invalidate_all, _PerTenant._invalidate_all)

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]:
        return self._call(self._current(), *args, **kwargs)

    inspect.markcoroutinefunction(__call__)

    async def _call(self, results: TenantResults, /, *args: P.args, **kwargs: P.kwargs) -> R:
        found = results.cached()
        while True:
            try:
                found = found or await run_async(self._client.ask, results.read())
                return await _AsyncAttempt(self, results, found)(*args, **kwargs)
            except Outdated:
                found = None
            except BaseException:
                report_failure()
                raise
