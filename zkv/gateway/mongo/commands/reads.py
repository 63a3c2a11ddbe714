"""Commands that find documents, and the cursors that they leave."""

import asyncio
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, Final, TypeGuard

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams.stream import ChangeStream
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.planning.min_max import hint_of
from zkv.documents.store.queries.cursors import Cursor
from zkv.documents.store.queries.tailable_cursors import TailCursor
from zkv.documents.store.reading.query_execution import Query
from zkv.errors import NoSuchTable
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ANY, DOCUMENT, FLAG, GENERIC_FIELDS, HINT, INTEGER, TEXT, Fields, array_of
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.commands.snapshots import on_snapshot
from zkv.gateway.mongo.cursor_memory import with_growth
from zkv.gateway.mongo.cursors import OpenCursor
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.raw_replies import cursor_reply
from zkv.gateway.mongo.read_concern import no_snapshot, wants_snapshot
from zkv.gateway.read_cache import ask_cached

# Fields that would change the results, and are refused unless they are false.
_FIND_UNSUPPORTED: Final = ("returnKey", "showRecordId")
_FIND_FIELDS: Final[Fields] = {
    **dict.fromkeys(("filter", "sort", "projection", "let", "min", "max", "collation"), DOCUMENT),
    **dict.fromkeys(("skip", "limit", "batchSize"), INTEGER),
    **dict.fromkeys(
        ("singleBatch", "noCursorTimeout", "allowPartialResults", "oplogReplay", "awaitData", "tailable"), FLAG
    ),
    **dict.fromkeys(_FIND_UNSUPPORTED, FLAG),
    "hint": HINT,
}
# MongoDB's codes for a `getMore` whose cursor is of no transaction, of one that the command lacks, or of another one.
_NOT_OF_TRANSACTION: Final = 50739
_NOT_IN_TRANSACTION: Final = 50740
_OTHER_TRANSACTION: Final = 50741
_BY_ID_FIELDS: Final = frozenset(("find", "filter", "limit", "singleBatch", *GENERIC_FIELDS))
_COUNT_FIELDS: Final[Fields] = {
    **dict.fromkeys(("query", "collation"), DOCUMENT),
    **dict.fromkeys(("skip", "limit"), INTEGER),
    "hint": HINT,
    "fields": ANY,
}


@command("find", right=Needs.READ, fields=_FIND_FIELDS, is_in_transactions=True)
async def find(call: Call) -> Reply:
    """Return the first documents that match, and a cursor for the rest."""
    body = call.command
    is_alone = call.transaction is None and call.snapshot is None
    if is_alone and body.keys() <= _BY_ID_FIELDS and (reply := await _find_by_id(call)):
        return reply
    call.refuse(*_FIND_UNSUPPORTED)
    namespace = call.namespace
    if body.get("tailable") or body.get("awaitData"):
        return await first_batch(call, _tail(call), body, namespace)
    found = call.store.find(
        namespace,
        filter=call.document("filter"),
        sort=call.document("sort"),
        projection=call.document("projection"),
        skip=call.number("skip", 0),
        limit=call.number("limit", 0),
        hint=hint_of({"hint": body.get("hint"), "min": call.document("min"), "max": call.document("max")}),
        let=call.document("let"),
    )
    return await first_batch(call, found, body, namespace)


def _tail(call: Call) -> Steps[Cursor]:
    body = call.command
    if not body.get("tailable"):
        raise DocumentError("Cannot set 'awaitData' without also setting 'tailable'", Code.FailedToParse)
    if body.get("singleBatch") or body.get("min") or body.get("max"):
        raise DocumentError("cannot use tailable option with singleBatch, min or max")
    if call.transaction is not None:
        raise DocumentError("a transaction cannot open a tailable cursor", Code.OperationNotSupportedInTransaction)
    if call.snapshot is not None:
        raise no_snapshot("a tailable cursor")
    skip, limit = call.number("skip", 0), call.number("limit", 0)
    query = Query(call.document("filter"), call.document("sort"), skip, limit, body.get("hint"), call.document("let"))
    return call.store.tail(call.namespace, query, call.document("projection"), awaits=bool(body.get("awaitData")))


async def _find_by_id(call: Call) -> Reply | None:
    """Answer a `find` by `_id` with a single read, or return None if it needs the general path.

    This shortcut runs no generator and no meter.
    """
    namespace = call.namespace
    call.number("limit", 0)  # refuses a negative one
    read = call.store.id_read(namespace, call.document("filter"))
    if read is None:
        return None
    timeout_s = min(call.allowance.next_timeout_s(), limits.REQUEST_S)
    try:
        batch = read.checked_batch(await ask_cached(call.gateway.client, read.request, timeout_s))
    except NoSuchTable:
        return None
    return None if batch is None else cursor_reply(str(namespace), 0, batch)


async def first_batch(call: Call, found: Steps[Cursor], options: Mapping[str, Any], source: Namespace) -> Reply:
    """Open a cursor and reply with its first batch, of the `batchSize` in `options`.

    The cursor is kept for `getMore` unless it is exhausted or `options` has `singleBatch`.
    """
    wanted = options.get("batchSize")
    if wanted is not None and wanted < 0:
        raise DocumentError(f"the field '{call.name}.batchSize' must be at least 0", Code.BadValue)
    cursor, batch = await call.run(_begin(found, limits.FIRST_BATCH if wanted is None else int(wanted)))
    namespace, time = str(source), call.snapshot.time if call.snapshot is not None else None
    if cursor.is_exhausted or options.get("singleBatch"):
        return cursor_reply(namespace, 0, batch, fields=_snapshot_time(call))
    never_expires = bool(options.get("noCursorTimeout"))
    opened = OpenCursor(
        cursor, namespace, call.owner, call.session, call.rights, never_expires, _transaction_of(call), time
    )
    if not isinstance(cursor, ChangeStream | TailCursor):  # those mostly wait, so no time limit carries over
        opened.left_s = call.allowance.left_s
    cursors = call.gateway.cursors
    call.confirm()
    cursor_id = call.cursor_id = cursors.add(opened)
    try:
        await cursors.put_back(cursor_id)
    except BaseException:
        cursors.delete(cursor_id)
        raise
    return cursor_reply(namespace, cursor_id, batch, fields=_position(call, cursor))


def _begin(found: Steps[Cursor], count: int) -> Steps[tuple[Cursor, list[bytes]]]:
    cursor = yield from found
    wait_ms = limits.FIRST_AWAIT_MS if isinstance(cursor, ChangeStream) else 0
    return cursor, (yield from _next_batch(cursor, count, wait_ms))


def _next_batch(cursor: Cursor, count: int, wait_ms: int) -> Steps[list[bytes]]:
    """Return the steps that read up to `count` further documents from the cursor.

    A change stream, or a tailable cursor with `awaitData`, waits up to `wait_ms` for them.
    """
    if _awaits_data(cursor):
        return cursor.next_batch(count, limits.BATCH_BYTES_MAX, wait_ms=wait_ms)
    return cursor.next_batch(count, limits.BATCH_BYTES_MAX)


def _awaits_data(cursor: object) -> TypeGuard[ChangeStream | TailCursor]:
    return isinstance(cursor, ChangeStream) or (isinstance(cursor, TailCursor) and cursor.awaits)


def _position(call: Call, cursor: Cursor) -> Mapping[str, Any]:
    """Return the extra fields of a cursor reply: the resume token of a change stream, or the time of a snapshot."""
    if isinstance(cursor, ChangeStream):
        return {"postBatchResumeToken": cursor.resume_token.encode()}
    return _snapshot_time(call)


def _snapshot_time(call: Call) -> Mapping[str, Any]:
    return {"atClusterTime": call.snapshot.time} if call.snapshot is not None else {}


def _transaction_of(call: Call) -> RetryId | None:
    return call.retry_id if call.transaction is not None else None


def _moment_of(call: Call, opened: OpenCursor[Cursor]) -> AbstractAsyncContextManager[None]:
    """Return the context in which `getMore` reads: the cursor's snapshot, if it has one.

    Raises DocumentError if the command names another transaction or snapshot than the cursor was opened with.
    """
    if opened.transaction != _transaction_of(call):
        if opened.transaction is None:
            raise DocumentError(
                "the cursor was not opened in a transaction, so it cannot join one", _NOT_OF_TRANSACTION
            )
        code = _NOT_IN_TRANSACTION if call.transaction is None else _OTHER_TRANSACTION
        raise DocumentError("the cursor continues only in the transaction that has opened it", code)
    if call.transaction is None and wants_snapshot(call.command):
        wanted = call.document("readConcern").get("atClusterTime", opened.snapshot)
        if wanted is None or wanted != opened.snapshot:
            raise no_snapshot("a cursor that was opened without this snapshot")
    if opened.snapshot is None:
        return nullcontext()
    return on_snapshot(call, call.gateway.snapshots.find(opened.snapshot, call.owner))


@command(
    "getMore",
    right=Needs.READ,
    value=INTEGER,
    fields={"collection": TEXT, "batchSize": INTEGER, "term": INTEGER},
    is_in_transactions=True,
)
async def get_more(call: Call) -> Reply:
    """Return the next documents of a cursor."""
    cursor_id = call.number("getMore", 0)
    namespace = str(Namespace(call.database, call.text("collection")))
    cursors = call.gateway.cursors
    count = call.number("batchSize", 0) or limits.NEXT_BATCH
    wait_ms = min(call.number("maxTimeMS", limits.AWAIT_MS), limits.AWAIT_MS_MAX)
    opened = cursors.take(cursor_id, namespace, call.owner)
    cursor, is_kept = opened.cursor, False
    call.peer.awaits_data = _awaits_data(cursor)
    call.cursor_id, call.rights = cursor_id, opened.rights or call.rights
    call.deadline = asyncio.get_running_loop().time() + opened.left_s
    try:
        async with _moment_of(call, opened):
            batch, growth = await call.run(with_growth(_next_batch(cursor, count, wait_ms)))
        opened.growth += growth
        if call.rights is not None and call.gateway.access.tenant_log is not None:
            call.rights.audit_batch(call.caller)
        if not cursor.is_exhausted:
            opened.left_s = call.allowance.left_s
            await cursors.put_back(cursor_id)
            is_kept = True
    finally:
        if not is_kept:
            cursors.delete(cursor_id)
    return cursor_reply(namespace, cursor_id if is_kept else 0, batch, is_first=False, fields=_position(call, cursor))


@command(
    "killCursors",
    right=Needs.LOGIN,
    fields={"cursors": array_of(INTEGER)},
    is_in_transactions=True,
)
async def kill_cursors(call: Call) -> Reply:
    """Close cursors of the user."""
    cursors, owner = call.gateway.cursors, call.owner
    given = dict.fromkeys(call.array("cursors"))
    killed = dict.fromkeys(cursor_id for cursor_id in given if cursors.find(cursor_id, owner) is not None)
    for cursor_id in killed:
        cursors.delete(cursor_id)
    for other in call.gateway.running:
        other.is_killed |= other.cursor_id in killed
    missing = [cursor_id for cursor_id in given if cursor_id not in killed]
    return {
        "cursorsKilled": list(killed),
        "cursorsNotFound": missing,
        "cursorsAlive": [],
        "cursorsUnknown": [],
        "ok": 1.0,
    }


@command("count", right=Needs.READ, fields=_COUNT_FIELDS)
async def count(call: Call) -> Reply:
    """Return how many documents match."""
    limit = abs(call.number("limit", 0, least=-(2**63)))
    query, hint = call.document("query"), call.command.get("hint")
    found = await call.run(call.store.count(call.namespace, query, call.number("skip", 0), limit, hint=hint))
    return {"n": found, "ok": 1.0}
