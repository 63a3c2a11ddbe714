"""Commands that write documents."""

from typing import Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import (
    ARRAY,
    BOOLEAN,
    DOCUMENT,
    FLAG,
    HINT,
    INTEGER,
    Fields,
    array_of,
    document_of,
    either,
)
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.handlers import command

_MISSING_FIELD: Final = 40414
_CHANGE: Final = either(DOCUMENT, ARRAY)
_ORDERED: Final[Fields] = {"ordered": BOOLEAN, "bypassDocumentValidation": FLAG, "let": DOCUMENT}
_OF_QUERY: Final[Fields] = {"hint": HINT, "collation": DOCUMENT}
_OF_UPDATE: Final[Fields] = {**_OF_QUERY, "upsert": FLAG, "arrayFilters": array_of(DOCUMENT)}
_UPDATE: Final = document_of(q=DOCUMENT, u=_CHANGE, c=DOCUMENT, multi=FLAG, **_OF_UPDATE)
_DELETE: Final = document_of(q=DOCUMENT, limit=INTEGER, **_OF_QUERY)
_FIND_AND_MODIFY: Final[Fields] = {
    **dict.fromkeys(("query", "sort", "fields", "let"), DOCUMENT),
    **dict.fromkeys(("remove", "new", "bypassDocumentValidation"), FLAG),
    **_OF_UPDATE,
    "update": _CHANGE,
}


@command(
    "insert", right=Needs.WRITE, fields={**_ORDERED, "documents": ARRAY}, sequence="documents", is_in_transactions=True
)
async def insert(call: Call) -> Reply:
    """Store new documents."""
    documents = call.request.sequences.get("documents", [])
    _check_size(len(documents))
    steps = call.store.insert(call.namespace, documents, ordered=_is_ordered(call), retry=_retry_id(call))
    return {**await call.run(steps), "ok": 1.0}


@command(
    "update",
    right=Needs.WRITE,
    fields={**_ORDERED, "updates": array_of(_UPDATE)},
    sequence="updates",
    is_in_transactions=True,
)
async def update(call: Call) -> Reply:
    """Change documents."""
    statements = call.written = await call.statements("updates")
    _check_size(len(statements))
    ordered, let = _is_ordered(call), call.document("let")
    steps = call.store.update(call.namespace, statements, ordered=ordered, retry=_retry_id(call), let=let)
    return {**await call.run(steps), "ok": 1.0}


@command(
    "delete",
    right=Needs.WRITE,
    fields={**_ORDERED, "deletes": array_of(_DELETE)},
    sequence="deletes",
    is_in_transactions=True,
)
async def delete(call: Call) -> Reply:
    """Delete documents."""
    statements = call.written = await call.statements("deletes")
    _check_size(len(statements))
    if any("limit" not in one for one in statements):
        raise DocumentError("BSON field 'delete.deletes.limit' is missing but a required field", _MISSING_FIELD)
    ordered, let = _is_ordered(call), call.document("let")
    steps = call.store.delete(call.namespace, statements, ordered=ordered, retry=_retry_id(call), let=let)
    return {**await call.run(steps), "ok": 1.0}


@command("findAndModify", "findandmodify", right=Needs.WRITE, fields=_FIND_AND_MODIFY, is_in_transactions=True)
async def find_and_modify(call: Call) -> Reply:
    """Change or delete one document, and return it."""
    steps = call.store.find_and_modify(call.namespace, call.command, retry=_retry_id(call))
    return {**await call.run(steps), "ok": 1.0}


def _check_size(statements: int) -> None:
    if not 0 < statements <= limits.WRITE_BATCH_MAX:
        what = f"Write batch sizes must be between 1 and {limits.WRITE_BATCH_MAX}. Got {statements} operations."
        raise DocumentError(what, Code.InvalidLength)


def _is_ordered(call: Call) -> bool:
    return call.command.get("ordered") is not False


def _retry_id(call: Call) -> RetryId | None:
    """Return the session and number that identify a retryable write, or None if the write is not retryable."""
    return None if call.command.get("txnNumber") is None or call.transaction is not None else call.retry_id
