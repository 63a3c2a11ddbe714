"""`app.tenants`, which creates, lists and drops the tenants of an app."""

from collections.abc import AsyncIterator, Iterator

from zkv.client.app_connections import AppConnection, AsyncAppConnection
from zkv.client.migrations.declarations import Declarations
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.tenants.context import TenantName, name_text
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.apps.tasks.tenant_jobs import release_jobs
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import InvalidRequest


class _Directory[C: (AppConnection, AsyncAppConnection)]:
    """The operations of both kinds of app."""

    def __init__(
        self, app: str, connection: C, buffer: TransactionBuffer | None = None, declared: Declarations | None = None
    ) -> None:
        self._app = app
        self._declared = declared
        self._connection: C = connection
        self._buffer = buffer

    def _joined(self, txn: Transaction | AsyncTransaction, kind: type) -> TransactionBuffer:
        if not isinstance(txn, kind):
            raise InvalidRequest(f"within needs a transaction of the same kind of client, not {type(txn).__name__}")
        txn._admit(self._connection.ask)
        return txn._buffer

    def _create(self, name: TenantName) -> Steps[bool]:
        if self._buffer is None:
            refuse_plain_write(self._connection.ask)
        tenant, known = Tenant(self._app, name_text(name)), self._connection.known_tenants
        if self._declared is not None and any(self._declared.per_tenant.values()):
            from zkv.client.migrations.templates import offer_templates  # the document store takes long to load

            store = self._connection.client.documents(self._app)._scope.store()
            yield from offer_templates(store, self._app, self._declared)
        return (yield from directory.create(tenant, known, surroundings(), self._buffer))

    def _drop(self, name: TenantName) -> Steps[bool]:
        from zkv.documents.store.operations import tenant_drops  # the document store takes long to load

        if self._buffer is not None:
            raise InvalidRequest("a transaction cannot drop a tenant", advice="call `app.tenants.drop` after it")
        refuse_plain_write(self._connection.ask)
        return tenant_drops.drop(Tenant(self._app, name_text(name)))

    def _release_jobs(self, name: TenantName) -> Steps[bool]:
        if self._buffer is not None:
            raise InvalidRequest("a transaction cannot release jobs", advice="call `app.tenants.release_jobs` after it")
        refuse_plain_write(self._connection.ask)
        return release_jobs(Tenant(self._app, name_text(name)), self._connection.known_tenants)

    def _exists(self, name: TenantName) -> Steps[bool]:
        return directory.exists(Tenant(self._app, name_text(name)), self._buffer)

    def _names(self, held: bool | None, with_copies: object) -> Steps[list[str]]:
        if not isinstance(held, bool | None):
            raise InvalidRequest(f"held must be True, False or None, not {held!r}")
        if not isinstance(with_copies, bool):
            raise InvalidRequest(f"with_copies must be True or False, not {with_copies!r}")
        if self._buffer is not None:
            raise InvalidRequest("a transaction cannot list the tenants", advice="iterate over `app.tenants` before it")
        listed = yield from directory.listed(self._app)
        listed = [one for one in listed if with_copies or held or not one.record.is_copy]
        return [one.name for one in listed if held in (None, one.record.holds_jobs)]


class Tenants(_Directory[AppConnection]):
    """The tenants of an app. Iteration gives their `names` as texts."""

    def create(self, name: TenantName) -> bool:
        """Create a tenant. Return False, and change nothing, if one has this name."""
        return run(self._connection.ask, self._create(name))

    def drop(self, name: TenantName) -> bool:
        """Delete a tenant with its documents, jobs and cached results, at one moment. Return False if there is none.

        The call also frees the space of a small tenant. A worker or a MongoDB gateway frees the rest.
        """
        return run(self._connection.ask, self._drop(name))

    def release_jobs(self, name: TenantName) -> bool:
        """Let workers run the jobs and schedules of a restored copy. Return False if they do. Raises NoSuchTenant.

        From then on, the copy also counts in iteration and in reports over all tenants.
        """
        return run(self._connection.ask, self._release_jobs(name))

    def exists(self, name: TenantName) -> bool:
        """Return whether a tenant has this name."""
        return run(self._connection.ask, self._exists(name))

    def names(self, *, held: bool | None = None, with_copies: bool = False) -> list[str]:
        """Return the names of all tenants, in their order, but only `with_copies` those restored under another name.

        `held=False` leaves out each tenant that holds its jobs. `held=True` returns only those, the copies included.
        """
        return run(self._connection.ask, self._names(held, with_copies))

    def within(self, txn: Transaction) -> "Tenants":
        """Return the tenants in a transaction, which can create one and write into it."""
        return Tenants(self._app, self._connection, self._joined(txn, Transaction), self._declared)

    def __contains__(self, name: TenantName) -> bool:
        return self.exists(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self.names())


def _unawaited(tenants: "AsyncTenants", *_: object) -> list[str] | None:
    return None if tenants._buffer is None else tenants._buffer.unawaited


@twin_of(Tenants)
class AsyncTenants(_Directory[AsyncAppConnection]):
    """`Tenants` for asyncio. `async for` gives the names."""

    @awaited_before_commit("tenants", _unawaited)
    async def create(self, name: TenantName) -> bool:
        return await run_async(self._connection.ask, self._create(name))

    @awaited_before_commit("tenants", _unawaited)
    async def drop(self, name: TenantName) -> bool:
        return await run_async(self._connection.ask, self._drop(name))

    async def release_jobs(self, name: TenantName) -> bool:
        return await run_async(self._connection.ask, self._release_jobs(name))

    async def exists(self, name: TenantName) -> bool:
        return await run_async(self._connection.ask, self._exists(name))

    async def names(self, *, held: bool | None = None, with_copies: bool = False) -> list[str]:
        return await run_async(self._connection.ask, self._names(held, with_copies))

    def within(self, txn: AsyncTransaction) -> "AsyncTenants":
        return AsyncTenants(self._app, self._connection, self._joined(txn, AsyncTransaction), self._declared)

    async def __aiter__(self) -> AsyncIterator[str]:
        for name in await self.names():
            yield name
