"""The app of a blocking program. `zkv.core.formats.apps` describes its keys."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from string.templatelib import Template
from types import UnionType
from typing import TYPE_CHECKING, Any, Final, Literal, Self, Unpack, overload

from zkv.client import runners
from zkv.client.app_connections import AppConnection
from zkv.client.arguments import Given, KeyFile
from zkv.client.client import Client
from zkv.client.lazy import AsyncLazyClient, LazyClient, addresses_of, connecting_like
from zkv.client.memoize.memoized import Memoized, needs_options, result_codec
from zkv.client.memoize.per_tenant import PerTenantMemoized
from zkv.client.migrations.declarations import Declarations
from zkv.client.migrations.report import MigrationReport, Progress, require_complete
from zkv.client.queues.blocking import PolicyOptions, Queue, work_queue
from zkv.client.tasks.decorators import TaskDecorator
from zkv.client.tasks.definitions import AppTasks, Hook
from zkv.client.tasks.handles import JobHandle
from zkv.client.tasks.selection import JobSelection, paused_queues, set_paused
from zkv.client.tenant_directory import Tenants
from zkv.client.tenants.context import TenantBlock, TenantName, is_per_tenant, tenant_if_set
from zkv.client.transactions.blocking import Transaction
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

    from zkv.client.async_app import AsyncApp
    from zkv.client.documents.blocking import Collection
    from zkv.client.models.blocking import TypedCollection
    from zkv.client.models.indexes import Indexes
    from zkv.client.models.values import Times
    from zkv.client.reports.blocking import Report

# With the timeouts of the last attempt and of the request, this stays below the 30 s at which gunicorn kills a worker.
START_WAIT_S: Final = 15


class App:
    """The collections, tasks, queues and cached results of one application. See docs/guides/app.md.

    They share a shard until they outgrow it, so a transaction over them is one commit. An app can be made at import:
    it connects at its first request in each process, and creates what it lacks.

    - `name` is also the name of the MongoDB database that has its collections.
    - `wait_s`: how long the first request waits for a cluster that is starting.

    The other arguments are those of `connect`.
    """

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
        self._use(name, LazyClient(*addresses, timeout_s=timeout_s, direct=direct, keys=keys, cache=cache), wait_s)

    def _use(self, name: str, client: Client, wait_s: Duration = START_WAIT_S) -> Self:
        self._name = name
        self._connection = AppConnection(client, AppStart(name, wait_s, now_ms, machine.random))
        self._wait_s = wait_s
        self._twin: AsyncApp | None = None
        self._declared: Declarations = Declarations()
        self._tasks: AppTasks = AppTasks(name, client, lambda: self._connection, lambda: self.aio._connection)
        return self

    @property
    def name(self) -> str:
        """The name of the app."""
        return self._name

    @property
    def client(self) -> Client:
        """The app's client, for tables, locks and administration. Its `close` ends the app's connections."""
        return self._connection.client

    @property
    def blocking(self) -> "App":
        """This app for plain functions. That of an AsyncApp has the same data and tasks, and a client of its own."""
        return self

    @property
    def aio(self) -> "AsyncApp":
        """This app for coroutines. That of an App has the same data and tasks, and a client of its own."""
        if self._twin is None:
            from zkv.client.async_app import AsyncApp

            client = connecting_like(self.client, AsyncLazyClient())
            twin = AsyncApp.__new__(AsyncApp)._use(self._name, client, self._wait_s)
            twin._tasks, twin._declared, twin._twin, self._twin = self._tasks, self._declared, self, twin
        return self._twin

    @property
    def task(self) -> TaskDecorator:
        """The decorator that makes a `Task` of a function or coroutine: `@app.task`, or `@app.task(queue="mail")`.

        If the first parameter is annotated as a transaction, the worker passes one, whose commit acknowledges the job.

        - `name`: unique in the app; by default that of the function. `queue`: by default "default".
        - `max_attempts` (20), and `backoff_s` (1), which doubles after each. `final`: errors that end the retries.
        - `time_limit_s` of an attempt. `result_ttl_s`: how long a result is kept (a day).
        - `concurrency` and `rate`, such as "10/s": limits in the whole cluster, for each value of `key(*arguments)`.
        - `unique`: an id given to `using` runs "once" (the default with a result), or has one "waiting" job.
        - `cron` and `timezone` ("UTC"): a schedule.
        - `may_drop`: names of removed parameters and fields. A job with any other unknown one waits for another worker.
        - `per_tenant`: a job runs in the tenant that has queued it. Ids, limits and a schedule apply to each tenant.
        """
        return TaskDecorator(self._tasks, {})

    @property
    def tenants(self) -> Tenants:
        """Creates, lists and drops the tenants of this app. See docs/guides/tenants.md."""
        return Tenants(self._name, self._connection, declared=self._declared)

    def tenant(self, name: "TenantName | None") -> TenantBlock:
        """Return a block in which the parts that are `per_tenant` are those of one tenant: `with app.tenant("acme"):`.

        This sends no request. The first use of such a part raises NoSuchTenant if the tenant does not exist.
        With None, the block has no tenant, and hides that of the code around it. A task that outlives it has none.
        """
        return TenantBlock(self._name, name, partial(addresses_of, self.client))

    def current_tenant(self) -> str | None:
        """Return the name of the running code's tenant, or else None. This sends no request and never raises."""
        tenant = tenant_if_set(self._name)
        return None if tenant is None else tenant.name

    def around_job[H: Hook](self, hook: H) -> H:
        """Decorate a generator that gets each RunningJob, and yields once while it runs. It cannot suppress an error.

        A function that returns a context manager serves too. The first hook is the outermost.
        """
        self._tasks.add_hook(hook)
        return hook

    def job(self, id: str) -> JobHandle[Any]:
        """Return the handle of a job of any task by its `JobHandle.id`. This sends no request."""
        return JobHandle(self._tasks.task_of(id), id)

    def jobs(
        self,
        *,
        task: str | None = None,
        state: ListedState | None = None,
        queue: str | None = None,
        all_tenants: bool | None = None,
    ) -> JobSelection:
        """Select jobs to list or change, also of tasks that the code lacks. See docs/guides/jobs.md.

        In a tenant's block, these are the jobs of that tenant. Elsewhere, an app with tenants raises InvalidRequest
        without `all_tenants`. True selects the shared jobs and those of all tenants, also in a block. False selects the
        shared jobs, and is refused in a tenant's block.
        """
        return JobSelection(self._tasks, task, state, queue, all_tenants)

    def pause(self, queue: str) -> None:
        """Keep all workers from claiming the jobs in a queue of tasks, such as "default". Running jobs finish.

        Raises InvalidRequest for an unknown queue.
        """
        runners.run(self._connection.ask, set_paused(self._tasks, queue, is_paused=True))

    def resume(self, queue: str) -> None:
        """End the pause of a queue of tasks."""
        runners.run(self._connection.ask, set_paused(self._tasks, queue, is_paused=False))

    def paused_queues(self) -> list[str]:
        """Return the names of the paused queues of tasks."""
        return runners.run(self._connection.ask, paused_queues(self._tasks))

    @overload
    def collection(
        self, name: str, *, per_tenant: bool = False, codec_options: "CodecOptions[Any] | None" = None
    ) -> "Collection": ...
    @overload
    def collection(
        self,
        name: str,
        *,
        per_tenant: Literal[True],
        indexes: "Indexes",
        codec_options: "CodecOptions[Any] | None" = None,
    ) -> "Collection": ...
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
    ) -> "TypedCollection[T]": ...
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
    ) -> "Collection | TypedCollection[T]":
        """Return a collection of documents, which its first insert creates. This sends no request.

        - `model`: a pydantic model, dataclass or Struct, which the collection takes and returns instead of dicts.
        - `per_tenant`: each tenant has its own collection, and each call uses that of the current `tenant`.
        - `indexes`, with a model or `per_tenant`: names of fields, or `Index` objects. No write happens without them.
        - `times`: "exact" refuses a datetime of the model unless it is in UTC and has whole milliseconds. "utc"
          converts it. "naive" is for datetimes without a zone, and also drops their microseconds.
          The types `NaiveDatetime` and `AwareDatetime` decide for their own field whether it has a zone.
        - `tag`: the stored field that tells several kinds of documents apart. A model in which it is a `Literal` finds
          and changes only the documents with that value.
        - `codec_options`, without a model: see `Client.documents`.
        """
        database = self.client.documents(self._name, codec_options=codec_options)
        database._scope = database._scope._replace(ask=self._connection.ask, per_tenant=self._declared.per_tenant)
        self._declared.require_placement(name, per_tenant)
        collection: Collection | TypedCollection[T]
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
    ) -> Queue[Any]: ...
    @overload
    def queue(self, name: str, *, codec: Literal["bytes"], **options: Unpack[PolicyOptions]) -> Queue[bytes]: ...
    @overload
    def queue(self, name: str, *, codec: Literal["text"], **options: Unpack[PolicyOptions]) -> Queue[str]: ...
    @overload
    def queue[T](self, name: str, *, codec: type[T], **options: Unpack[PolicyOptions]) -> Queue[T]: ...
    @overload
    def queue[T](self, name: str, *, codec: Codec[T], **options: Unpack[PolicyOptions]) -> Queue[T]: ...
    @overload
    def queue(self, name: str, *, codec: UnionType | type[Any], **options: Unpack[PolicyOptions]) -> Queue[Any]: ...
    def queue(
        self,
        name: str,
        *,
        codec: AnyCodec = "json",
        lease_s: Duration = 30,
        max_attempts: int = 5,
        backoff_s: Duration = 1,
    ) -> Queue[Any]:
        """Return a work queue of this app. The options are those of `Client.queue`."""
        client, policy = self.client, policy_of(lease_s, max_attempts, backoff_s)
        queue: WorkQueue[Any] = work_queue(name, apps.TABLE, codec, policy, lambda: client._connection, app=self._name)
        return Queue(self._connection.ask, queue)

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
    ) -> Callable[[Callable[P, R]], Memoized[P, R]]:
        """Return a decorator that keeps a function's results for `ttl_s`. They are never evicted.

        `codec` is by default the function's return annotation, or else "json". With `per_tenant`, each tenant has its
        own results; otherwise the function runs without a tenant. The other options are those of `Table.memoize`.
        """
        policy = MemoPolicy(ttl_s, lease_s, wait_s)
        kind = PerTenantMemoized if is_per_tenant(per_tenant) else Memoized

        def decorate(function: Callable[P, R]) -> Memoized[P, R]:
            stored = result_codec(function, codec)
            cached: Memoized[P, R] = kind(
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
    ) -> "Report[dict[str, Any]]": ...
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
    ) -> "Report[T]": ...
    def sql(
        self,
        query: Template | str,
        values: Sequence[object] | Mapping[str, object] = (),
        *,
        into: type[Any] | None = None,
        all_tenants: bool = False,
        with_copies: bool = False,
        timeout_s: Duration | None = None,
    ) -> "Report[Any]":
        """Return a report: one query in DuckDB's SQL, in which each declared collection is a table.

        It runs in this process, on a copy that follows the changes, and needs the extra `sql`. It sees each commit that
        was acknowledged before it began, and all tables at one moment. In a tenant's block, a table that is
        `per_tenant` has only that tenant's documents. The query is code: pass what users enter as values.

        - `query`: a t-string, in which each interpolation is a value: `t"FROM invoices WHERE state = {state}"`.
        - `values`: for a query that is a `str`, a list for the parameters `?`, or a dict for those such as `$name`.
        - `into`: a model for each row, instead of a dict.
        - `all_tenants`: read all tenants, also in a block. Their tables get the column `tenant`, and the table
          `tenants` has the columns `tenant` and `held`, which is true for a restored tenant that holds its jobs.
        - `with_copies`: also read the tenants that were restored under another name, and are not released.
        - `timeout_s` bounds one run with its check and loading. The next run goes on with what is loaded.

        Raises InvalidRequest for a query that does more than read these tables, and inside a transaction.
        A run raises CodecError for a stored value that does not fit its column.
        """
        from zkv.client.reports.blocking import Report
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
        return Report(request)

    def transact[T](self, run: Callable[[Transaction], T], *, timeout_s: Duration | None = None) -> T:
        """Call `run(txn)` and commit, as `Client.transact` does. The app's handles join it by `within(txn)`."""
        return self._connection.started().transact(run, timeout_s=timeout_s)

    def migrate(
        self,
        *,
        check: bool = False,
        prune: bool = False,
        old_release_stopped: bool = False,
        progress: Progress | None = None,
        tenant: "TenantName | None" = None,
    ) -> MigrationReport:
        """Make the documents and indexes match the code, and drop the cached results, as `zkv migrate` does.

        Raises NotPossible at the end if a document or index could not be changed. See docs/guides/changing-an-app.md.

        - `check`: change nothing, and only report what differs, also about waiting jobs.
        - `prune`: also drop the indexes and schedules that the code does not declare.
        - `old_release_stopped`: also take the steps that are safe only if no process of the old release runs.
        - `progress` is called with the name of a collection, the number of its documents read so far, and their total.
          With the name `"$tenants"`, the numbers count tenants.
        - `tenant`: migrate only this tenant, and no shared collection. Raises NoSuchTenant.
        """
        report = self._migrate(progress, tenant, check=check, prune=prune, old_release_stopped=old_release_stopped)
        return require_complete(report)

    def _migrate(
        self,
        progress: Progress | None,
        tenant: "TenantName | None",
        *,
        check: bool,
        prune: bool,
        old_release_stopped: bool,
    ) -> MigrationReport:
        from zkv.client.documents.blocking import run
        from zkv.client.migrations.run import migrate

        store = self._connection.started().documents(self._name)._scope.store()
        declared = self._declared.for_run(old_release_stopped=old_release_stopped)
        tasks = self._tasks
        steps = migrate(tasks.client.ask, store, declared, tasks, progress, check=check, prune=prune, tenant=tenant)
        return run(self._connection.ask, steps)
