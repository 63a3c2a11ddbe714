"""Commands that find documents, and the cursors that they leave."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.store.change_streams.stream import ChangeStream
from zkv.documents.store.collection import Namespace
from zkv.documents.store.reading.bounds import hint_of
from zkv.documents.store.reading.cursors import Cursor
from zkv.documents.store.requests import Steps
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Command, Reply
from zkv.gateway.mongo.cursors import OpenCursor
from zkv.gateway.mongo.splicing import cursor_reply

_FIND_FIELDS: Final = frozenset(
    {"filter", "sort", "projection", "hint", "skip", "limit", "batchSize", "singleBatch", "noCursorTimeout", "let"}
    | {"min", "max", "allowPartialResults", "oplogReplay", "awaitData", "collation"}
)
# Fields that would change the results, and are refused unless they are false.
_FIND_UNSUPPORTED: Final = frozenset({"returnKey", "showRecordId", "tailable"})


async def find(call: Call) -> Reply:
    """Return the first documents that match, and a cursor for the rest."""
    call.refuse(*_FIND_UNSUPPORTED)
    command = call.command
    namespace = call.namespace
    found = call.store.find(
        namespace,
        filter=call.document("filter"),
        sort=call.document("sort"),
        projection=call.document("projection"),
        skip=call.number("skip", 0),
        limit=call.number("limit", 0),
        hint=hint_of({"hint": command.get("hint"), "min": call.document("min"), "max": call.document("max")}),
        let=call.document("let"),
    )
    return await first_batch(call, found, command, namespace)


async def first_batch(call: Call, found: Steps[Cursor], options: Mapping[str, Any], source: Namespace) -> Reply:
    """Open a cursor and return its first documents. `options` has `batchSize`."""
    wanted = options.get("batchSize")
    cursor, batch = await call.run(_begin(found, limits.FIRST_BATCH if wanted is None else int(wanted)))
    namespace = str(source)
    if cursor.is_exhausted or options.get("singleBatch"):
        return cursor_reply(namespace, 0, batch)
    never_expires = bool(options.get("noCursorTimeout"))
    opened = OpenCursor(cursor, namespace, call.session, never_expires=never_expires)
    if not isinstance(cursor, ChangeStream):  # it waits most of the time
        opened.left_s = call.allowance.left_s
    return cursor_reply(namespace, call.gateway.cursors.add(opened), batch, fields=_position(cursor))


def _begin(found: Steps[Cursor], count: int) -> Steps[tuple[Cursor, list[bytes]]]:
    cursor = yield from found
    return cursor, (yield from _next_batch(cursor, count, limits.FIRST_AWAIT_MS))


def _next_batch(cursor: Cursor, count: int, wait_ms: int) -> Steps[list[bytes]]:
    """The next documents. A change stream waits for them."""
    if isinstance(cursor, ChangeStream):
        return cursor.next_batch(count, limits.BATCH_BYTES_MAX, wait_ms=wait_ms)
    return cursor.next_batch(count, limits.BATCH_BYTES_MAX)


def _position(cursor: Cursor) -> Mapping[str, Any]:
    """Where a change stream continues, also if there were no events."""
    return {"postBatchResumeToken": cursor.resume_token.encode()} if isinstance(cursor, ChangeStream) else {}


async def get_more(call: Call) -> Reply:
    """Return the next documents of a cursor."""
    cursor_id = call.number("getMore", 0)
    namespace = f"{call.database}.{call.text('collection')}"
    cursors = call.gateway.cursors
    opened = cursors.take(cursor_id, namespace)
    count = call.number("batchSize", 0) or limits.NEXT_BATCH
    cursor = opened.cursor
    wait_ms = min(call.number("maxTimeMS", limits.AWAIT_MS), limits.AWAIT_MS_MAX)
    call.deadline = asyncio.get_running_loop().time() + opened.left_s
    batch = await call.run(_next_batch(cursor, count, wait_ms))
    if opened.cursor.is_exhausted:
        cursor_id = 0
    else:
        opened.left_s = call.allowance.left_s
        cursors.put_back(cursor_id, opened)
    return cursor_reply(namespace, cursor_id, batch, is_first=False, fields=_position(cursor))


async def kill_cursors(call: Call) -> Reply:
    """Close cursors."""
    given = call.array("cursors")
    killed = [cursor_id for cursor_id in given if call.gateway.cursors.delete(cursor_id)]
    missing = [cursor_id for cursor_id in given if cursor_id not in killed]
    return {
        "cursorsKilled": killed,
        "cursorsNotFound": missing,
        "cursorsAlive": [],
        "cursorsUnknown": [],
        "ok": 1.0,
    }


async def count(call: Call) -> Reply:
    """Return how many documents match."""
    limit = abs(call.number("limit", 0, least=-(2**63)))
    query, hint = call.document("query"), call.command.get("hint")
    found = await call.run(call.store.count(call.namespace, query, call.number("skip", 0), limit, hint=hint))
    return {"n": found, "ok": 1.0}


COMMANDS: Final = {
    "find": Command(find, _FIND_FIELDS | _FIND_UNSUPPORTED),
    "getMore": Command(get_more, frozenset({"collection", "batchSize", "term"})),
    "killCursors": Command(kill_cursors, frozenset({"cursors"})),
    "count": Command(count, frozenset({"query", "limit", "skip", "hint", "collation", "fields"})),
}
