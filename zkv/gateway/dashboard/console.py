"""The routes under `/v1/console`. The page reads and edits data through them, within the rights of its user."""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import AbstractContextManager, aclosing
from functools import cached_property, partial
from math import inf
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.formats.apps import app_of
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tables import is_of_gateways
from zkv.core.formats.tenant_spellings import split, stored_database
from zkv.core.formats.tenants import database_of, tenant_of
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE as DOCUMENTS_TABLE
from zkv.documents.store.operations.tenant_overview import namespaces_at
from zkv.documents.store.operations.upkeep_duties import apps_with_tenants
from zkv.errors import InvalidRequest, TooLarge
from zkv.gateway.access.access import Access
from zkv.gateway.background import keep_running
from zkv.gateway.dashboard import hot_keys
from zkv.gateway.dashboard.documents import Documents
from zkv.gateway.dashboard.headline import Headline, headline_of
from zkv.gateway.dashboard.history import History
from zkv.gateway.dashboard.jobs import BulkChange, JobChange, Jobs, PauseChange
from zkv.gateway.dashboard.mongo_commands import MongoCommands
from zkv.gateway.dashboard.names import collection_names
from zkv.gateway.dashboard.overview_stream import event
from zkv.gateway.dashboard.queues import LetterChange, Queues, app_in, source_of
from zkv.gateway.dashboard.recent_events import RecentEvents
from zkv.gateway.dashboard.redis_commands import RedisCommands, redis_commands
from zkv.gateway.dashboard.redis_keys import RedisKeys
from zkv.gateway.dashboard.rows import Rows, require_user_table
from zkv.gateway.dashboard.sources import QUIET_S, Changes, Edit, Shown, Source
from zkv.gateway.dashboard.tenants import Tenants
from zkv.gateway.dashboard.texts import bytes_of, line_of
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.call import Call
from zkv.gateway.http.health_and_metrics import shared_statuses
from zkv.gateway.http.messages import EVENTS, STREAM_HEADERS, Response, to_json
from zkv.gateway.http.routes import Needs, Route
from zkv.gateway.http.shared_result import SharedResult
from zkv.gateway.http.tables_and_lists import current_map
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.rights import Rights, granted_databases, tenant_for
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.gateway.queue_search import AppSearch, read_all_queues
from zkv.gateway.redis.model.tables import DATABASES, TABLES
from zkv.gateway.redis.server.service import RedisService
from zkv.gateway.service import Service
from zkv.monitoring.cluster_state import GATEWAYS_S, ClusterState, state_of, with_gateways
from zkv.monitoring.load import ClusterLoad, read_load
from zkv.net import machine

_HEADERS: Final = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
_SOURCE: Final = ("kind", "source")
_QUEUE: Final = ("source", "queue")
_JOBS: Final = (*_QUEUE, "task", "state", "tenant")
_LOOK_AGE_S: Final = 2.0  # requests for events or dead letters within this time share one look at the cluster
_HEADLINE_AGE_S: Final = 1.0
_OWNERS_SHOWN: Final = 15
_edit = a.decoder(Edit)
_letter_change = a.decoder(LetterChange)
_job_change = a.decoder(JobChange)
_bulk_change = a.decoder(BulkChange)
_pause_change = a.decoder(PauseChange)


class Console:
    """The handlers of the console's routes, and the background tasks that record rates and events.

    Invariant: a handler reads a table only through a client or session that has the rights of the user. The statuses,
    events, counts of dead letters and lists of tenants are shared by all users, so their handlers filter what they
    return.

    `siblings` has the other services of the process by protocol, once they have started. `statuses` is the latest
    status of each process; the other routes of the HTTP service use it too.
    """

    def __init__(self, client: AsyncClient, access: Access, siblings: Mapping[str, Service]) -> None:
        self._client = client
        self._apps = AppSearch(client)
        self._all_queues = SharedResult(partial(read_all_queues, client, self._apps), _LOOK_AGE_S)
        self._access = access
        self.statuses = shared_statuses(client)
        self._siblings = siblings
        self._load = SharedResult(self._read_load, _LOOK_AGE_S)
        self._headline = SharedResult(self._read_headline, _HEADLINE_AGE_S)
        self._history = History()
        self._tenants = Tenants(client)
        self._events = RecentEvents(self._read_state)
        self._look_for_events = SharedResult(self._events.look, _LOOK_AGE_S)
        self._recording: list[asyncio.Task[None]] = []
        self._own_redis: RedisService | None = None
        self._starting = asyncio.Lock()

    def routes(self) -> list[Route]:
        """Return the routes. Only the page is meant to use them, so they can change with it."""
        get, read = partial(Route, "GET"), partial(Route, "GET", right=Right.READ)
        item = "/v1/console/item"
        return [
            get("/v1/console/headline", self.headline, Needs.LOGIN, "Whether the cluster serves, and its role."),
            get("/v1/console/sources", self.sources, Needs.LOGIN, "The tables and Redis databases."),
            get("/v1/console/collections", self.collections, Needs.LOGIN, "The collections.", query=("database",)),
            get("/v1/console/hot-keys", self.hot_keys, Needs.LOGIN, "The most requested keys that the user may read."),
            get("/v1/console/history", self.history, Needs.READ_CLUSTER, "Rates and latencies of the last hour."),
            get("/v1/console/load", self.load, Needs.READ_CLUSTER, "The clients that cause the most load."),
            get("/v1/console/events", self.events, Needs.LOGIN, "The recent events that the user may see."),
            get("/v1/console/apps", self.apps, Needs.LOGIN, "The apps whose work queues the user may read."),
            read("/v1/console/queues", self.queues, help="A table's work queues.", query=("source", "cursor")),
            read(
                "/v1/console/dead-letters",
                self.dead_letters,
                help="A page of the dead letters of a work queue.",
                query=("source", "queue", "cursor"),
            ),
            Route(
                "POST",
                "/v1/console/dead-letters",
                self.change_dead_letter,
                Right.WRITE,
                "Retry or discard a dead letter, unless it has changed since.",
                query=("source", "queue"),
            ),
            get(
                "/v1/console/dead-counts",
                self.dead_counts,
                Needs.LOGIN,
                "The paused queues, and those with dead letters.",
            ),
            read(
                "/v1/console/tasks",
                self.tasks,
                help="The workers, running jobs and schedules of a queue of tasks.",
                query=("source", "queue"),
            ),
            *self._job_routes(),
            *self._tenant_routes(),
            read(
                "/v1/console/collection", self.collection, help="A collection's count and indexes.", query=("source",)
            ),
            read("/v1/console/items", self.page, help="A page of a search.", query=(*_SOURCE, "search", "cursor")),
            read("/v1/console/changes", self.changes, help="Changes by name, as events.", query=(*_SOURCE, "search")),
            read(
                item,
                self.item,
                help="A row, a Redis key or a document.",
                query=(*_SOURCE, "name", "element", "search", "cursor"),
            ),
            Route("POST", item, self.edit, Right.WRITE, "Change it, unless it has changed since.", query=_SOURCE),
        ]

    def _job_routes(self) -> list[Route]:
        read, write = partial(Route, "GET", right=Right.READ), partial(Route, "POST", right=Right.WRITE)
        return [
            read("/v1/console/jobs", self.jobs, help="A page of jobs, by task and state.", query=(*_JOBS, "cursor")),
            write("/v1/console/jobs", self.change_jobs, help="Change the next batch of those jobs.", query=_JOBS),
            write("/v1/console/job", self.change_job, help="Cancel a job, or end its delay.", query=_QUEUE),
            write("/v1/console/pause", self.change_pause, help="Pause or resume a queue of tasks.", query=_QUEUE),
        ]

    def _tenant_routes(self) -> list[Route]:
        get, read = partial(Route, "GET"), partial(Route, "GET", right=Right.READ)
        listing = ("source", "search", "sort", "cursor")
        return [
            get("/v1/console/tenant-apps", self.tenant_apps, Needs.LOGIN, "The user's apps that have had tenants."),
            read("/v1/console/tenants", self.tenants, help="A page of the tenants of an app.", query=listing),
            read("/v1/console/tenant", self.tenant, help="A tenant's collections and jobs.", query=("source", "name")),
        ]

    def start(self) -> None:
        """Start the background tasks that record the cluster's request rates and its events."""
        recorders = (partial(self._history.record, self.statuses.get), self._events.record)
        self._recording = [keep_running("http", record) for record in recorders]

    async def stop(self) -> None:
        """Cancel the recording tasks, and stop the console's own Redis service if it has started one.

        The HTTP service calls this after its last request.
        """
        for task in self._recording:
            task.cancel()
        if self._own_redis is not None:
            await self._own_redis.stop()

    async def headline(self, call: Call) -> Response:
        """Return the fields of the cluster's Headline."""
        del call
        return _json((await self._headline.get())._asdict())

    async def _read_headline(self) -> Headline:
        statuses, snapshot = await self.statuses.get(), await self._client.shard_map()
        return await asyncio.to_thread(lambda: headline_of(state_of(statuses, snapshot)))  # there can be many shards

    async def sources(self, call: Call) -> Response:
        """List the tables and Redis databases that the user may read, and say which the user may change.

        `queue_tables` names the tables among them that can have work queues.
        """
        shard_map = await current_map(call.open_cluster())
        tables = sorted([table.name for table in shard_map.tables])
        with_groups = {table.name for table in shard_map.tables if table.delimiter == DELIMITER}
        places = [("rows", name, name) for name in tables if not is_of_gateways(name)]
        places += [("redis", str(at), name) for at, name in enumerate(TABLES[:DATABASES]) if name in tables or not at]
        found: list[Shown] = [
            {"kind": kind, "source": source, "may_write": call.may(Right.WRITE, table)}
            for kind, source, table in places
            if call.may(Right.READ, table)
        ]
        queue_tables = [
            shown["source"] for shown in found if shown["kind"] == "rows" and shown["source"] in with_groups
        ]
        return _json({"sources": found, "queue_tables": queue_tables})

    async def collections(self, call: Call) -> Response:
        """List the collections as `sources` lists tables. A tenant's need a grant on it, or its `database`."""
        has_table = any(table.name == DOCUMENTS_TABLE for table in (await current_map(call.open_cluster())).tables)
        return _json({"sources": await self._collections(call) if has_table else []})

    async def hot_keys(self, call: Call) -> Response:
        """List the most requested keys of the last seconds that the user may read.

        If the rights change during the request, the list is empty. `missing` names the nodes that have not answered.
        """
        statuses, nodes = await self.statuses.get(), (await self._client.shard_map()).nodes
        found, names = hot_keys.reported(statuses), dict[bytes, Namespace]()
        rights = self._rights(call)
        if any(table == DOCUMENTS_TABLE for _, table, _ in found):
            steps = self._mongo.store.acting_for(rights).collections()
            names = {one.id: one.namespace for one in await run_steps(self._client, steps, Allowance())}
            keys = [bytes.fromhex(key) for _, table, key in found if table == DOCUMENTS_TABLE]
            own = [key for key in keys if _may_use(call, Right.READ, source_of(app_of(key)))]
            names |= await run_async(self._client.ask, namespaces_at(own))
        rules = self._access.rules
        shown = await hot_keys.readable(found, partial(call.may, Right.READ), names, self._client)
        is_valid = self._access.rules is rules and all(rights.may(Right.READ, one) for one in names.values())
        missing = [str(one.node) for one in nodes if not statuses.get(one.node)]
        if missing and not call.may(Right.READ, CLUSTER):
            missing = ["some nodes"]
        return _json({"keys": shown if is_valid else [], "missing": missing})

    def history(self, call: Call) -> Response:
        """Return the rates and latencies of the last hour. Each point is a list of the fields of `history.Point`."""
        del call
        return _json({"points": self._history.points(asyncio.get_running_loop().time())})

    async def load(self, call: Call) -> Response:
        """List the first lines of `zkv top`."""
        del call
        found = await self._load.get()
        return _json({"load": found.rows()[:_OWNERS_SHOWN], "missing": found.missing})

    async def _read_load(self) -> ClusterLoad:
        return await run_async(self._client.ask, read_load((await self._client.shard_map()).cluster))

    async def events(self, call: Call) -> Response:
        """List the recent events of the cluster that the user may see, the latest first.

        The request looks at the cluster first, so an open page gets events without delay. Requests within _LOOK_AGE_S
        share one look.
        """
        await self._look_for_events.get()
        return _json(self._events.shown(partial(call.may, Right.READ), machine.monotonic_s()))

    async def apps(self, call: Call) -> Response:
        """List the `sources` of the apps that the user may read. With `has_more`, a further request can find more."""
        known = await self._apps.names()
        sources = [source for source in map(source_of, known.names) if _may_use(call, Right.READ, source)]
        problem = "Apps can be missing, because a shard does not answer." if known.is_stuck else None
        return _json({"sources": sources, "has_more": not (known.is_complete or problem), "problem": problem})

    async def queues(self, call: Call) -> Response:
        """List the next work queues of a table or app, with their counts."""
        return _json(await _open_queues(call).page(call.query.get("cursor")))

    async def dead_letters(self, call: Call) -> Response:
        """List the next dead letters of a work queue, and say whether the user may change them."""
        page = await _open_queues(call).dead_letters(call.query.get("queue", ""), call.query.get("cursor"))
        return _json({**page, "may_write": _may_use(call, Right.WRITE, call.query.get("source", "queues"))})

    async def change_dead_letter(self, call: Call) -> Response:
        """Apply the LetterChange in the request's body, and return the letter's name. Raises ConditionFailed."""
        queues, change = _open_queues(call), a.from_json(call.request.body, _letter_change)
        await queues.change(call.query.get("queue", ""), change)
        return _json({"name": change.name})

    async def dead_counts(self, call: Call) -> Response:
        """List the user's queues that are paused or have dead letters. Unless `is_complete`, there can be more."""
        tables, items = await self._all_queues.get(), []
        for found in tables:
            for queue in found.queues:
                source = source_of(queue.app) if queue.app else found.table
                if (queue.counts.dead or queue.is_paused) and _may_use(call, Right.READ, source):
                    names = {"source": source, "queue": line_of(queue.name.encode()), "is_paused": queue.is_paused}
                    items.append({**names, "dead": queue.counts.dead, "at_least": queue.at_least})
        return _json({"items": items, "is_complete": all(found.is_complete for found in tables)})

    async def tasks(self, call: Call) -> Response:
        """List the workers, running jobs and schedules of a queue of tasks."""
        return _json(await _open_queues(call).activity(call.query.get("queue", "")))

    async def jobs(self, call: Call) -> Response:
        """List the next jobs of a queue, and say whether the user may change them."""
        get = call.query.get
        page = await _open_queues(call).job_page(get("queue", ""), *map(get, ("task", "state", "tenant", "cursor")))
        return _json({**page, "may_write": _may_use(call, Right.WRITE, get("source", "queues"))})

    async def change_jobs(self, call: Call) -> Response:
        """Apply the BulkChange in the request's body to one batch of jobs."""
        return _json(await _open_jobs(call).change_batch(a.from_json(call.request.body, _bulk_change)))

    async def change_job(self, call: Call) -> Response:
        """Apply the JobChange in the request's body, and return the job's name. Raises ConditionFailed."""
        jobs, change = _open_jobs(call), a.from_json(call.request.body, _job_change)
        await jobs.change_one(change)
        return _json({"name": change.name})

    async def change_pause(self, call: Call) -> Response:
        """Apply the PauseChange in the request's body."""
        jobs, change = _open_jobs(call), a.from_json(call.request.body, _pause_change)
        await jobs.change_pause(change)
        return _json({"is_paused": change.is_paused})

    async def tenant_apps(self, call: Call) -> Response:
        """List the `sources` of the apps that have had a tenant, and that the user may read."""
        if not self._rights(call).may_some(Right.READ):
            return _json({"sources": []})
        sources = map(source_of, await run_async(self._client.ask, apps_with_tenants()))
        return _json({"sources": [source for source in sources if _may_use(call, Right.READ, source)]})

    async def tenants(self, call: Call) -> Response:
        """List the next tenants of an app that match the query's `search`, in the order of its `sort`."""
        app, get = _open_app(call), call.query.get
        return _json(await self._tenants.page(app, get("search", ""), get("sort", "size"), get("cursor")))

    async def tenant(self, call: Call) -> Response:
        """Return the collections and the counts of jobs of the tenant with the query's `name`."""
        app, name = _open_app(call), call.query.get("name", "")
        call.caller.note_database(database_of(app, name), is_permitted=True)
        return _json(await self._tenants.details(app, name))

    async def collection(self, call: Call) -> Response:
        """Return the number of documents and the indexes of a collection."""
        source = call.query.get("source", "")
        if "." not in source:
            raise InvalidRequest("the `source` names no collection", advice="write it as DATABASE.COLLECTION")
        return _json(await self._open_collection(call, source).summary())

    async def page(self, call: Call) -> Response:
        """Return the next page of the rows, Redis keys or documents that the query's `search` finds in its source."""
        return _json(await self._open(call).page(call.query.get("search", ""), call.query.get("cursor")))

    async def item(self, call: Call) -> Response:
        """Return the row, Redis key or document that the query names, or null as `item` if it does not exist.

        A missing item is no error, because the page reads an item again after each change.
        """
        get = call.query.get
        is_of_app = get("kind", "rows") == "rows" and app_in(get("source", ""))
        source = _open_queues(call) if is_of_app else self._open(call)
        if get("kind") != "redis" and not call.query.keys().isdisjoint(("element", "search", "cursor")):
            raise InvalidRequest("only a Redis key has elements")
        if isinstance(source, Queues):
            return _json({"item": await source.row_of_app(get("name", ""))})
        return _json({"item": await source.item(get("name", ""), get("element"), get("search", ""), get("cursor"))})

    async def edit(self, call: Call) -> Response:
        """Apply the Edit in the request's body to one row, Redis key or document, and return the item's name.

        Raises ConditionFailed if another client has changed the item since the user read it.
        """
        source, edit = self._open(call), a.from_json(call.request.body, _edit)
        if (edit.action == "delete" and edit.ttl is not None) or (edit.action != "set" and edit.value):
            raise InvalidRequest(f"`{edit.action}` takes no such field")
        if len(edit.value) > limits.CONSOLE_TEXT_MAX:
            raise TooLarge(f"the text has more than {limits.CONSOLE_TEXT_MAX} characters", advice="use a client")
        if edit.action == "expire" and edit.ttl is None:
            raise InvalidRequest("`expire` needs a `ttl`")
        return _json({"name": await source.edit(edit)})

    async def changes(self, call: Call) -> Response:
        """Stream the changes of a source as server-sent events, until the page closes the stream."""
        changes = self._open(call).changes(call.query.get("search", ""))
        return Response(200, content_type=EVENTS, headers=STREAM_HEADERS, stream=_change_stream(changes), endless=True)

    async def _read_state(self) -> ClusterState:
        """Read the cluster's state, from which events are derived. Its `gateways` are None if they cannot be read."""
        state = state_of(await self.statuses.get(), await self._client.shard_map())
        return await run_async(self._client.ask, with_gateways(state), GATEWAYS_S)

    def _open(self, call: Call) -> Source:
        kind, source = call.query.get("kind", "rows"), call.query.get("source", "default")
        if kind == "rows":
            return Rows(_open_table(call, source), source)
        if kind == "redis" and source in map(str, range(DATABASES)):
            table = TABLES[int(source)]
            return RedisKeys(call.open(table), table, partial(self._redis, call, int(source)))
        if kind == "documents":
            return self._open_collection(call, source)
        raise InvalidRequest("a source is rows of a table, redis with a number, or documents of DATABASE.COLLECTION")

    def _open_collection(self, call: Call, source: str) -> Documents:
        namespace = bytes_of(source).decode(errors="replace")
        assert isinstance(call.route.right, Right)
        opened = Namespace(*split(namespace))
        self._rights(call, opened.database).require(call.route.right, opened)  # as each command
        return Documents(MongoCommands(self._mongo, call.login, call.request.host), namespace)

    def _rights(self, call: Call, database: str = "") -> Rights:
        """With a `database`, a right on its tenant counts. Only a MongoDB command then checks the tenant's ID."""
        caller = call.caller
        return Rights(caller, Right.READ, tenant=tenant_for(caller, database))

    async def _collections(self, call: Call) -> list[Shown]:
        """List the collections that the user may read.

        Views and capped collections are read-only here: each edit is a transaction, which cannot write to them.
        """
        commands, rights = MongoCommands(self._mongo, call.login, call.request.host), self._rights(call)
        found: list[Shown] = []
        listed = await commands("admin", {"listDatabases": 1, "nameOnly": True, "tenants": False})
        databases = [one["name"] for one in listed["databases"]]
        databases += await run_async(self._client.ask, granted_databases(call.caller))
        named = stored_database(bytes_of(call.query.get("database", "")).decode(errors="replace"))
        if tenant_of(named) is not None and rights.may_some(Right.READ, named):
            databases.insert(0, named)
        for database in dict.fromkeys(databases):
            for one in (await commands(database, {"listCollections": 1}))["cursor"]["firstBatch"]:
                namespace = Namespace(database, one["name"])
                is_plain = one["type"] == "collection" and not one["options"].get("capped")
                may_write = is_plain and rights.may(Right.WRITE, namespace)
                found.append(collection_names(namespace) | {"may_write": may_write})
        return found

    @cached_property
    def _mongo(self) -> Gateway:
        """The console's own MongoDB gateway. It is no member of the replica set, and does no background work."""
        return Gateway(self._client, ReplicaSet(self._client, ()), access=self._access)

    async def _redis(self, call: Call, database: int) -> AbstractContextManager[RedisCommands]:
        """Return a context manager that opens a Redis session in `database`, with the login of the request's user.

        If this gateway has no Redis address, the first call starts a Redis service without one. Each writer of Redis
        keys needs such a service, to know the other gateways.
        """
        service = self._siblings.get("redis")
        if not isinstance(service, RedisService):
            async with self._starting:
                if self._own_redis is None:
                    started = RedisService(self._client, (), access=self._access)
                    await started.start()
                    self._own_redis = started
                service = self._own_redis
        return redis_commands(service.session, database, call.login, call.request.host)


def _may_use(call: Call, right: Right, source: str) -> bool:
    return call.may(right, source) or (bool(app_in(source)) and call.may(right, DOCUMENTS_TABLE))


def _open_app(call: Call) -> str:
    """Check the route's right on the app that the query's `source` names, and return its name."""
    source = call.query.get("source", "")
    if not (app := app_in(source)):
        raise InvalidRequest("the `source` names no app", advice="write it as documents.APP.*")
    _app_client(call, source)
    return app


def _app_client(call: Call, source: str) -> AsyncClient:
    assert isinstance(call.route.right, Right)
    return call.open(DOCUMENTS_TABLE if call.may(call.route.right, DOCUMENTS_TABLE) else source)


def _open_queues(call: Call) -> Queues:
    source = call.query.get("source", "queues")
    if not (app := app_in(source)):
        return Queues(_open_table(call, source), source)
    client = _app_client(call, source)
    call.open_own(DOCUMENTS_TABLE)
    return Queues(client, DOCUMENTS_TABLE, app)


def _open_jobs(call: Call) -> Jobs:
    get = call.query.get
    return _open_queues(call).jobs(get("queue", ""), get("task"), get("state"), get("tenant"))


def _open_table(call: Call, table: str) -> AsyncClient:
    client = call.open(table)
    require_user_table(table)
    return client


async def _change_stream(changes: Changes) -> AsyncGenerator[bytes]:
    """Encode the changes as events. Empty lists are sent only as often as the stream needs to stay alive."""
    loop, sent_s = asyncio.get_running_loop(), -inf
    async with aclosing(changes):
        async for some in changes:
            if some or loop.time() >= sent_s + QUIET_S / 2:
                sent_s = loop.time()
                yield event("changes", some)


def _json(body: Shown) -> Response:
    return Response(200, to_json(body), headers=_HEADERS)
