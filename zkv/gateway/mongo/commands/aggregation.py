"""Commands that compute results from documents: aggregate, distinct and explain."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError, no_javascript
from zkv.documents.store.catalogue.name_rules import check_name
from zkv.documents.store.change_streams.options import is_change_stream
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations.aggregates import NO_COLLECTION
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ARRAY, CURSOR, DOCUMENT, FLAG, HINT, TEXT, Fields
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.commands.reads import first_batch
from zkv.gateway.mongo.handlers import command

_AGGREGATE_FIELDS: Final[Fields] = {
    **dict.fromkeys(("let", "collation"), DOCUMENT),
    **dict.fromkeys(("explain", "bypassDocumentValidation"), FLAG),
    "pipeline": ARRAY,
    "cursor": CURSOR,
    "hint": HINT,
}


@command("aggregate", right=Needs.READ, fields=_AGGREGATE_FIELDS, is_in_transactions=True)
async def aggregate(call: Call) -> Reply:
    """Return the first results of a pipeline, and a cursor for the rest."""
    if call.command.get("explain"):
        return _explanation(call, await call.run(call.store.explain(_source(call), call.command)))
    options = call.command.get("cursor")
    if not isinstance(options, Mapping):
        what = "The 'cursor' option is required, except for aggregate with the explain argument"
        raise DocumentError(what, Code.FailedToParse)
    pipeline = call.array("pipeline")
    if is_change_stream(pipeline):
        return await _watch(call, pipeline, options)
    found = call.store.aggregate(_source(call), pipeline, let=call.document("let"), hint=call.command.get("hint"))
    return await first_batch(call, found, options, _source(call))


async def _watch(call: Call, pipeline: Sequence[Mapping[str, Any]], options: Mapping[str, Any]) -> Reply:
    """Begin a change stream. If it continues an earlier one, the reply has the events since then."""
    if call.transaction is not None:
        what = "$changeStream cannot be used in a transaction"
        raise DocumentError(what, Code.OperationNotSupportedInTransaction)
    level = call.document("readConcern").get("level", "majority")
    if level != "majority":
        raise DocumentError(
            f"$changeStream cannot run with a readConcern other than 'majority': {level}", Code.InvalidOptions
        )
    is_on_database = call.command["aggregate"] == 1
    collection = "" if is_on_database else call.namespace.collection
    if not is_on_database:
        check_name(call.namespace)  # an empty name must not stand for the database
    stream = call.store.watch(call.database, collection, pipeline)
    return await first_batch(call, stream, options, _source(call))


def _source(call: Call) -> Namespace:
    """Return the namespace that the pipeline reads. With `aggregate: 1`, its collection is NO_COLLECTION."""
    is_on_database = call.command["aggregate"] == 1
    return Namespace(call.database, NO_COLLECTION) if is_on_database else call.namespace


@command(
    "distinct",
    right=Needs.READ,
    fields={"key": TEXT, "query": DOCUMENT, "collation": DOCUMENT, "hint": HINT},
    is_in_transactions=True,
)
async def distinct(call: Call) -> Reply:
    """Return the different values of a field."""
    query, hint = call.document("query"), call.command.get("hint")
    values = await call.run(call.store.distinct(call.namespace, call.text("key"), query, hint=hint))
    return {"values": values, "ok": 1.0}


@command("mapReduce", right=Needs.READ, takes_other_fields=True)
async def map_reduce(call: Call) -> Reply:
    """Is refused, as by a MongoDB server without JavaScript."""
    raise no_javascript()


@command("explain", right=Needs.READ, value=DOCUMENT, fields={"verbosity": TEXT})
async def explain(call: Call) -> Reply:
    """Return how the store runs a command."""
    inner = call.inner(call.document("explain"))
    executes = call.command.get("verbosity", "allPlansExecution") != "queryPlanner"
    namespace = _source(inner) if inner.name == "aggregate" else inner.namespace
    batch_size = inner.number("batchSize", 0) or limits.FIRST_BATCH
    found = inner.store.explain(namespace, inner.command, executes=executes, batch_size=batch_size)
    return _explanation(inner, await call.run(found))


def _explanation(explained: Call, plans: Mapping[str, object]) -> Reply:
    return {"explainVersion": "1", **plans, "command": dict(explained.command), "ok": 1.0}
