"""The rules of `memoize` for a function that is `per_tenant`.

The rows of its calls lie below the tenant's id, and follow the rules of `entry`. A result is read, stored and
deleted together with the tenant row (rule 109). Claims and generations hold no data and expire, so they need no check.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from zkv.core.apps.memoize.deletion import drop_results
from zkv.core.apps.memoize.groupings import Groupings, sweep
from zkv.core.apps.memoize.sources import Keys, StoredRows
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Found, KnownTenants, Outdated, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.request import KeyRequest
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer, commit_request
from zkv.core.formats import apps, tenants
from zkv.core.shard.commands import Delete
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.errors import Conflict, NoSuchTenant


class TenantResults:
    """The cached results of one use of a tenant. The methods take the keys that a shared function would have."""

    def __init__(self, tenant: Tenant, known: KnownTenants) -> None:
        self.tenant = tenant
        self._known = known

    def cached(self) -> Found | None:
        """Return the tenant row if it is cached. It can be outdated."""
        return self.tenant.cached(self._known)

    def read(self) -> Steps[Found]:
        """Read the tenant row. Raises NoSuchTenant."""
        return self.tenant.read(self._known)

    def key(self, found: Found, key: bytes) -> bytes:
        """Return the key that a row has in the tenant."""
        return tenants.moved_to(found.prefix, self.tenant.app, key)

    def confirm(self, found: Found, rows: StoredRows) -> None:
        """Raise Outdated unless these rows, which include the tenant row, were read in the tenant that was `found`."""
        row = rows[self.tenant.key]
        if row is None or unpack_row_with_ttl(row)[0].version != found.check.version:
            raise Outdated
        self.tenant.bind(found.record.id)

    def store(self, found: Found, put: KeyRequest[int], *, needs_version: bool) -> Steps[int]:
        """Send the write of a result, and return its version or 0. Raises NoSuchTenant if the tenant has ended."""
        if not needs_version:
            with suppress(Conflict):
                yield commit_request([(apps.TABLE, found.check)], [(apps.TABLE, ops.operation_of(put))])
                return 0
        return (yield from self._between_reads(lambda _: result_of(put)))

    def delete(self, keys: Keys) -> Steps[None]:
        """Delete rows. Raises NoSuchTenant."""
        found = self.cached() or (yield from self.read())
        with suppress(Conflict):
            yield commit_request(
                [(apps.TABLE, found.check)], [(apps.TABLE, one) for one in self._deletions(found, keys)]
            )
            self.tenant.bind(found.record.id)
            return
        yield from self._between_reads(
            lambda now: result_of(ops.mdelete([self.key(now, key) for key in keys], table=apps.TABLE))
        )

    def delete_generation(self, keys: Keys, own: Groupings) -> Steps[None]:
        """Delete generations, and the results that lack their group. Raises NoSuchTenant."""
        yield from self.delete(keys)
        found = self.cached() or (yield from self.read())  # it has the id that the deletion has bound
        yield from sweep(apps.TABLE, own.key, own.declared, partial(self.key, found))

    def sweep_before_commit(self, transaction: TransactionBuffer, own: Groupings) -> Steps[None]:
        """Delete the results that lack a group, in the tenant that the transaction finds."""
        found = yield from self.tenant.within(self._known, transaction)
        yield from sweep(apps.TABLE, own.key, own.declared, partial(self.key, found), must_record=True)

    def delete_at_commit(self, transaction: TransactionBuffer, keys: Keys) -> None:
        """Let a transaction delete rows. It finds the tenant at its commit, so this sends nothing."""
        use = b"%b %d" % (self.tenant.key, id(self.tenant))
        transaction.write_timed(
            apps.TABLE,
            use,
            lambda: self.tenant.within(self._known, transaction),
            lambda found, _: self._deletions(found, keys),
            name=b" ".join((use, *keys)),
            subject=None,
        )

    def delete_all(self, prefixes: Sequence[bytes], is_wanted: Callable[[bytes], bool]) -> Steps[None]:
        """Delete the wanted rows with these prefixes, as `drop_results` does. Raises NoSuchTenant."""

        def drop(found: Found) -> Steps[None]:
            for prefix in prefixes:
                yield from drop_prefix(prefix, self.key(found, prefix))

        def drop_prefix(prefix: bytes, own: bytes) -> Steps[None]:
            return drop_results(apps.TABLE, own, lambda key, _: is_wanted(prefix + key[len(own) :]))

        return self._between_reads(drop)

    def _deletions(self, found: Found, keys: Keys) -> Sequence[Delete]:
        return [Delete(self.key(found, key)) for key in keys]

    def _between_reads[T](self, write: Callable[[Found], Steps[T]]) -> Steps[T]:
        """Run writes without a condition, which unlike a commit wait for the locks of transactions.

        If the tenant ends meanwhile, they are below an id that no reader confirms any more, and the caller learns it.
        """
        result = yield from write((yield from self.read()))
        yield from self.read()
        return result


def in_all_tenants(app: str, invalidate: Callable[[TenantResults], Steps[None]]) -> Steps[None]:
    """Invalidate in each tenant. One that is created or restored meanwhile begins without results."""
    for one in (yield from directory.listed(app)):
        with suppress(NoSuchTenant):
            yield from invalidate(TenantResults(Tenant(app, one.name, one.record.id), KnownTenants()))
