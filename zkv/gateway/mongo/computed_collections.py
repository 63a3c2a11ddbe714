"""Collections and first stages whose documents the gateway computes for each command.

These are `system.profile`, `$currentOp`, `$listLocalSessions`, and at a `mongos` the collections of `config`
and the stages about shards.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter, compile_projection, compile_sort
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.operations.aggregates import NO_COLLECTION
from zkv.documents.store.queries.cursors import Cursor, ResultCursor
from zkv.errors import ZkvError
from zkv.gateway.mongo import sharding_reports
from zkv.gateway.mongo.call import Call, Gateway, Reply
from zkv.gateway.mongo.command_table import find_command
from zkv.gateway.mongo.commands.current_op_and_profile import operations, require_profile
from zkv.gateway.mongo.commands.reads import first_batch
from zkv.gateway.mongo.frames import encode_reply
from zkv.gateway.mongo.handlers import HANDLERS, Handler
from zkv.gateway.mongo.large_commands import parse_any
from zkv.gateway.mongo.local_sessions import local_sessions
from zkv.gateway.mongo.passed_commands import peer_of, sender_of

Source = Callable[[Call], Awaitable[list[Document]]]
_PROFILE: Final = "system.profile"
_UNSUPPORTED: Final = ("collation", "hint", "min", "max", "tailable", "returnKey", "showRecordId", "explain")


def handler_of(call: Call) -> Handler:
    """Return the handler for a command outside a transaction: the declared one, or one for computed documents."""
    name = call.command[call.name]
    if type(name) is str and call.declared.is_on_data:
        if name == _PROFILE:
            return _drop_profile if call.name == "drop" else partial(_on_collection, _profile)
        if call.peer.is_mongos and name in sharding_reports.CONFIG and call.database == "config":
            return partial(_on_collection, partial(sharding_reports.config_documents, name))
    return _with_first_stage(call) if call.name == "aggregate" else HANDLERS[call.name]


def _with_first_stage(call: Call) -> Handler:
    stages = call.command.get("pipeline")
    first = stages[0] if isinstance(stages, list) and stages else None
    first = first if isinstance(first, Mapping) and len(first) == 1 else {}
    if "$indexStats" in first and call.gateway.access.workers.others:
        return _with_all_index_uses
    sources: dict[str, Source] = {"$currentOp": _operations, "$listLocalSessions": _sessions}
    if call.peer.is_mongos:
        sources |= {"$collStats": sharding_reports.collection_stats, "$shardedDataDistribution": _distribution}
    source = sources.get(next(iter(first), ""))
    return HANDLERS[call.name] if source is None else partial(_aggregate, source, 1)


async def _with_all_index_uses(call: Call) -> Reply:
    """Run `$indexStats` on the sums of all workers."""
    uses = call.reads.uses = copy(call.reads.uses)
    uses.counts = counts = Counter(uses.counts)
    for found in await call.gateway.access.workers.ask_others("mongo index uses"):
        counts.update(found)
    call.confirm()
    return await HANDLERS[call.name](call)


async def _operations(call: Call) -> list[Document]:
    return await operations(call, _options_on_admin(call, "$currentOp"))


async def _sessions(call: Call) -> list[Document]:
    options = call.array("pipeline")[0]["$listLocalSessions"]
    if call.command["aggregate"] != 1:
        what = "$listLocalSessions must be run against the database with {aggregate: 1}, not a collection"
        raise DocumentError(what, Code.InvalidNamespace)
    if not isinstance(options, Mapping):
        raise DocumentError("$listLocalSessions options must be specified in an object", Code.TypeMismatch)
    return local_sessions(call, options)


async def _distribution(call: Call) -> list[Document]:
    if _options_on_admin(call, "$shardedDataDistribution"):
        raise DocumentError("$shardedDataDistribution has no options", Code.FailedToParse)
    return await sharding_reports.data_distribution(call)


def _options_on_admin(call: Call, stage: str) -> Mapping[str, Any]:
    options = call.array("pipeline")[0][stage]
    if call.database != "admin" or call.command["aggregate"] != 1:
        what = f"{stage} must be run against the 'admin' database with {{aggregate: 1}}"
        raise DocumentError(what, Code.InvalidNamespace)
    if not isinstance(options, Mapping):
        raise DocumentError(f"{stage} options must be specified in an object", Code.FailedToParse)
    return options


async def _profile(call: Call) -> list[Document]:
    require_profile(call)
    return [record for database, record in call.gateway.activity.profiled if database == call.database]


async def _drop_profile(call: Call) -> Reply:
    require_profile(call)
    call.gateway.activity.forget_profile(call.database)
    return {"ok": 1.0}


async def _on_collection(source: Source, call: Call) -> Reply:
    if call.name == "aggregate":
        return await _aggregate(source, 0, call)
    if call.name not in ("find", "count"):
        what = f"the gateway computes {call.namespace}: it has only find, count and aggregate"
        raise DocumentError(what, Code.IllegalOperation)
    found = await _documents(source, call)
    if call.name == "count":
        return {"n": len(await call.run(at_once(partial(_chosen, call, found, "query")))), "ok": 1.0}
    return await first_batch(call, at_once(partial(_cursor, call, found)), call.command, call.namespace)


async def _documents(source: Source, call: Call) -> list[Document]:
    """Return the documents of the source after a round trip through BSON, so that they have the stored types."""
    call.refuse(*_UNSUPPORTED)
    found, workers = [decode(encode(document)) for document in await source(call)], call.gateway.access.workers
    if not workers.others or source not in _OF_EACH_WORKER:
        return found
    question = (
        _OF_EACH_WORKER.index(source),
        sender_of(call.gateway, call.peer),
        encode_reply(call.command, 0, reply_id=0),
    )
    found += [decode(raw) for some in await workers.ask_others("mongo documents", *question) for raw in some]
    if source is _sessions:
        return list({encode(one["_id"]): one for one in sorted(found, key=lambda one: one["lastUse"])}.values())
    return sorted(found, key=lambda one: one["ts"]) if source is _profile else found


_OF_EACH_WORKER: Final[tuple[Source, ...]] = (_operations, _sessions, _profile)


async def documents_for_worker(gateway: Gateway, source: int, sender: Sequence[Any], frame: bytes) -> list[bytes]:
    """Return this worker's part of the documents for a command that another worker runs."""
    request = await parse_any(frame, gateway.parsing)
    try:
        call = Call(gateway, await peer_of(gateway, sender), request, find_command(request.name))
        return [encode(document) for document in await _OF_EACH_WORKER[source](call)]
    except ZkvError:  # the client has lost its right meanwhile
        return []


def _chosen(call: Call, documents: list[Document], field: str) -> list[Document]:
    found = list(filter(compile_filter(call.document(field)).matches, documents))
    sort = call.document("sort")
    if list(sort) == ["$natural"]:
        found = found[::-1] if sort["$natural"] == -1 else found
    elif sort:
        found.sort(key=compile_sort(sort))
    return found[call.number("skip", 0) :][: call.number("limit", 0) or None]


def _cursor(call: Call, documents: list[Document]) -> Cursor:
    found, projection = _chosen(call, documents, "filter"), call.document("projection")
    if projection:
        found = list(map(compile_projection(projection, compile_filter(call.document("filter"))), found))
    return ResultCursor(iter(found))


async def _aggregate(source: Source, skipped: int, call: Call) -> Reply:
    """Run the command's pipeline on the documents of `source`, which take the place of its first `skipped` stages."""
    stages = [{"$documents": {"$literal": await _documents(source, call)}}, *call.array("pipeline")[skipped:]]
    database = Namespace(call.database, NO_COLLECTION)
    found = call.store.aggregate(database, stages, let=call.document("let"))
    namespace = database if call.command["aggregate"] == 1 else call.namespace
    return await first_batch(call, found, call.document("cursor"), namespace)
