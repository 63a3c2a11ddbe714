"""The app of an asyncio program."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from string.templatelib import Template
from types import UnionType
from typing import TYPE_CHECKING, Any, Literal, Self, Unpack, overload

from zkv.client import runners
from zkv.client.aio import AsyncClient
from zkv.client.app import START_WAIT_S, App
from zkv.client.app_connections import AsyncAppConnection
from zkv.client.arguments import Given, KeyFile
from zkv.client.lazy import AsyncLazyClient, LazyClient, addresses_of, connecting_like
from zkv.client.memoize.memoized import AsyncMemoized, needs_options, result_codec
from zkv.client.memoize.per_tenant import AsyncPerTenantMemoized
from zkv.client.migrations.declarations import Declarations
from zkv.client.migrations.report import MigrationReport, Progress, require_complete
from zkv.client.queues.aio import AsyncQueue
from zkv.client.queues.blocking import PolicyOptions, work_queue
from zkv.client.shared_methods import twin_of
from zkv.client.tasks.decorators import AsyncTaskDecorator
from zkv.client.tasks.definitions import AppTasks, Hook
from zkv.client.tasks.handles import AsyncJobHandle
from zkv.client.tasks.selection import AsyncJobSelection, paused_queues, set_paused
from zkv.client.tenant_directory import AsyncTenants
from zkv.client.tenants.context import TenantBlock, TenantName, in_tenants_of_call, is_per_tenant, tenant_if_set
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.apps.memoize.entry import MemoPolicy
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import policy_of
from zkv.core.apps.start import AppStart
from zkv.core.apps.tasks.listing import ListedState
from zkv.core.client.codecs.value_codec import AnyCodec, Codec
from zkv.core.client.durations import Duration
from zkv.core.formats import apps
from zkv.net import machine
from zkv.net.clock import now_ms

if TYPE_CHECKING:  # bson is loaded at the first use
    from bson.codec_options import CodecOptions

    from zkv.client.documents.aio import AsyncCollection
    from zkv.client.models.aio import AsyncTypedCollection
    from zkv.client.models.indexes import Indexes
    from zkv.client.models.values import Times
    from zkv.client.reports.aio import AsyncReport


@twin_of(App)
class AsyncApp:
    """`App` for asyncio. It can be made without an event loop, and connects in each one that uses it."""

    def __init__(
        self,
        name: str,
        *addresses: Given,
        timeout_s: Duration = 5.0,
        direct: bool = True,
        keys: KeyFile = None,
        cache: int = 0,
        wait_s: Duration = START_WAIT_S,
    ) -> None:
        self._use(name, AsyncLazyClient(*addresses, timeout_s=timeout_s, direct=direct, keys=keys, cache=cache), wait_s)

    def _use(self, name: str, client: AsyncClient, wait_s: Duration = START_WAIT_S) -> Self:
        self._name = name
        self._connection = AsyncAppConnection(client, AppStart(name, wait_s, now_ms, machine.random))
        self._wait_s = wait_s
        self._twin: App | None = None
        self._declared: Declarations = Declarations()
        self._tasks: AppTasks = AppTasks(name, client, lambda: self.blocking._connection, lambda: self._connection)
        return self

    @property
    def name(self) -> str:
        """The name of the app."""
        return self._name

    @property
    def client(self) -> AsyncClient:
        """The app's client, for tables, locks and administration. Its `close` ends the app's connections."""
        return self._connection.client

    @property
    def blocking(self) -> App:
        """This app for plain functions. It has the same data and tasks, and a client of its own."""
        if self._twin is None:
            twin = App.__new__(App)._use(self._name, connecting_like(self.client, LazyClient()), self._wait_s)
            twin._tasks, twin._declared, twin._twin, self._twin = self._tasks, self._declared, self, twin
        return self._twin

    @property
    def aio(self) -> "AsyncApp":
        """This app itself."""
        return self

    @property
    def task(self) -> AsyncTaskDecorator:
        """The decorator that makes an `AsyncTask` of a function or coroutine. It has the options of `App.task`."""
        return AsyncTaskDecorator(self._tasks, {})

    @property
    def tenants(self) -> AsyncTenants:
        """Creates, lists and drops the tenants of this app."""
        return AsyncTenants(self._name, self._connection, declared=self._declared)

    def tenant(self, name: "TenantName | None") -> TenantBlock:
        return TenantBlock(self._name, name, partial(addresses_of, self.client))

    def current_tenant(self) -> str | None:
        tenant = tenant_if_set(self._name)
        return None if tenant is None else tenant.name

    def around_job[H: Hook](self, hook: H) -> H:
        self._tasks.add_hook(hook)
        return hook

    def job(self, id: str) -> AsyncJobHandle[Any]:
        return AsyncJobHandle(self._tasks.task_of(id), id)

    def jobs(
        self,
        *,
        task: str | None = None,
        state: ListedState | None = None,
        queue: str | None = None,
        all_tenants: bool | None = None,
    ) -> AsyncJobSelection:
        return AsyncJobSelection(self._tasks, task, state, queue, all_tenants)

    async def pause(self, queue: str) -> None:
        await runners.run_async(self._connection.ask, set_paused(self._tasks, queue, is_paused=True))

    async def resume(self, queue: str) -> None:
        await runners.run_async(self._connection.ask, set_paused(self._tasks, queue, is_paused=False))

    async def paused_queues(self) -> list[str]:
        return await runners.run_async(self._connection.ask, paused_queues(self._tasks))

    @overload
    def collection(
        self, name: str, *, per_tenant: bool = False, codec_options: "CodecOptions[Any] | None" = None
    ) -> "AsyncCollection": ...
    @overload
    def collection(
        self,
        name: str,
        *,
        per_tenant: Literal[True],
        indexes: "Indexes",
        codec_options: "CodecOptions[Any] | None" = None,
    ) -> "AsyncCollection": ...
    @overload
    def collection[T](
        self,
        name: str,
        model: type[T],
        *,
        per_tenant: bool = False,
        indexes: "Indexes" = (),
        times: "Times" = "exact",
        tag: str | None = None,
    ) -> "AsyncTypedCollection[T]": ...
    def collection[T](
        self,
        name: str,
        model: type[T] | None = None,
        *,
        per_tenant: bool = False,
        indexes: "Indexes" = (),
        times: "Times" = "exact",
        tag: str | None = None,
        codec_options: "CodecOptions[Any] | None" = None,
    ) -> "AsyncCollection | AsyncTypedCollection[T]":
        database = self.client.documents(self._name, codec_options=codec_options)
        database._scope = database._scope._replace(ask=self._connection.ask, per_tenant=self._declared.per_tenant)
        self._declared.require_placement(name, per_tenant)
        collection: AsyncCollection | AsyncTypedCollection[T]
        if per_tenant:
            from zkv.client.models.per_tenant import open_per_tenant

            collection = open_per_tenant(database[name], model, indexes, times, tag)
        else:
            collection = database.collection(name, model, indexes=indexes, times=times, tag=tag)
        self._declared.add_collection(collection, per_tenant=per_tenant)
        return collection

    @overload
    def queue(
        self, name: str, *, codec: Literal["json", "msgpack"] = "json", **options: Unpack[PolicyOptions]
    ) -> AsyncQueue[Any]: ...
    @overload
    def queue(self, name: str, *, codec: Literal["bytes"], **options: Unpack[PolicyOptions]) -> AsyncQueue[bytes]: ...
    @overload
    def queue(self, name: str, *, codec: Literal["text"], **options: Unpack[PolicyOptions]) -> AsyncQueue[str]: ...
    @overload
    def queue[T](self, name: str, *, codec: type[T], **options: Unpack[PolicyOptions]) -> AsyncQueue[T]: ...
    @overload
    def queue[T](self, name: str, *, codec: Codec[T], **options: Unpack[PolicyOptions]) -> AsyncQueue[T]: ...
    @overload
    def queue(
        self, name: str, *, codec: UnionType | type[Any], **options: Unpack[PolicyOptions]
    ) -> AsyncQueue[Any]: ...
    def queue(
        self,
        name: str,
        *,
        codec: AnyCodec = "json",
        lease_s: Duration = 30,
        max_attempts: int = 5,
        backoff_s: Duration = 1,
    ) -> AsyncQueue[Any]:
        client, policy = self.client, policy_of(lease_s, max_attempts, backoff_s)
        queue: WorkQueue[Any] = work_queue(name, apps.TABLE, codec, policy, lambda: client._connection, app=self._name)
        return AsyncQueue(self._connection.ask, queue)

    @needs_options
    def memoize[**P, R](
        self,
        *,
        ttl_s: Duration,
        codec: AnyCodec | None = None,
        name: str | None = None,
        lease_s: Duration = 3,
        wait_s: Duration | None = 60,
        ignore: Iterable[str] = (),
        group: str | bool | None = None,
        per_tenant: bool = False,
    ) -> Callable[[Callable[P, Awaitable[R]]], AsyncMemoized[P, R]]:
        policy = MemoPolicy(ttl_s, lease_s, wait_s)
        kind = AsyncPerTenantMemoized if is_per_tenant(per_tenant) else AsyncMemoized

        def decorate(function: Callable[P, Awaitable[R]]) -> AsyncMemoized[P, R]:
            stored = result_codec(function, codec)
            cached: AsyncMemoized[P, R] = kind(
                self._connection, stored, policy, name, function, app=self._name, ignore=ignore, group=group
            )
            self._declared.add_groupings(cached._groups.groupings)
            return cached

        return decorate

    @overload
    def sql(
        self,
        query: Template | str,
        values: Sequence[object] | Mapping[str, object] = (),
        *,
        into: None = None,
        all_tenants: bool = False,
        with_copies: bool = False,
        timeout_s: Duration | None = None,
    ) -> "AsyncReport[dict[str, Any]]": ...
    @overload
    def sql[T](
        self,
        query: Template | str,
        values: Sequence[object] | Mapping[str, object] = (),
        *,
        into: type[T],
        all_tenants: bool = False,
        with_copies: bool = False,
        timeout_s: Duration | None = None,
    ) -> "AsyncReport[T]": ...
    def sql(
        self,
        query: Template | str,
        values: Sequence[object] | Mapping[str, object] = (),
        *,
        into: type[Any] | None = None,
        all_tenants: bool = False,
        with_copies: bool = False,
        timeout_s: Duration | None = None,
    ) -> "AsyncReport[Any]":
        from zkv.client.reports.aio import AsyncReport
        from zkv.client.reports.requests import ReportRequest

        request = ReportRequest(
            self._name,
            self._connection,
            self._declared,
            query,
            values,
            into,
            all_tenants=all_tenants,
            with_copies=with_copies,
            timeout_s=timeout_s,
        )
        return AsyncReport(request)

    @in_tenants_of_call
    async def transact[T](
        self, run: Callable[[AsyncTransaction], Awaitable[T]], *, timeout_s: Duration | None = None
    ) -> T:
        client = await self._connection.started()
        return await client.transact(run, timeout_s=timeout_s)

    async def migrate(
        self,
        *,
        check: bool = False,
        prune: bool = False,
        old_release_stopped: bool = False,
        progress: Progress | None = None,
        tenant: "TenantName | None" = None,
    ) -> MigrationReport:
        from zkv.client.documents.aio import run
        from zkv.client.migrations.run import migrate

        store = (await self._connection.started()).documents(self._name)._scope.store()
        declared = self._declared.for_run(old_release_stopped=old_release_stopped)
        tasks = self._tasks
        steps = migrate(tasks.client.ask, store, declared, tasks, progress, check=check, prune=prune, tenant=tenant)
        return require_complete(await run(self._connection.ask, steps))
