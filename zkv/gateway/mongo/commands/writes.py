"""Commands that write documents."""

from typing import Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.sessions import RetryId
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call, Command, Reply


async def insert(call: Call) -> Reply:
    """Store new documents."""
    documents = call.request.sequences.get("documents", [])
    _check_size(len(documents))
    steps = call.store.insert(call.namespace, documents, ordered=_is_ordered(call), retry=_retry_id(call))
    return {**await call.run(steps), "ok": 1.0}


async def update(call: Call) -> Reply:
    """Change documents."""
    statements = call.statements("updates")
    _check_size(len(statements))
    if any("sort" in statement for statement in statements):  # MongoDB has it from 8.0 on
        raise DocumentError("BSON field 'update.updates.sort' is an unknown field.", 40415)
    ordered, let = _is_ordered(call), call.document("let")
    steps = call.store.update(call.namespace, statements, ordered=ordered, retry=_retry_id(call), let=let)
    return {**await call.run(steps), "ok": 1.0}


async def delete(call: Call) -> Reply:
    """Delete documents."""
    statements = call.statements("deletes")
    _check_size(len(statements))
    ordered, let = _is_ordered(call), call.document("let")
    steps = call.store.delete(call.namespace, statements, ordered=ordered, retry=_retry_id(call), let=let)
    return {**await call.run(steps), "ok": 1.0}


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
    """The session and number with which a driver may send the write again."""
    if call.command.get("txnNumber") is None or call.transaction is not None:
        return None
    if not call.session:
        raise DocumentError("txnNumber needs the field lsid", Code.InvalidOptions)
    return RetryId(call.session, call.number("txnNumber", 0))


_ORDERED: Final = frozenset({"ordered", "bypassDocumentValidation", "let"})
_FIND_AND_MODIFY: Final = Command(
    find_and_modify,
    frozenset({"query", "sort", "remove", "update", "new", "fields", "upsert", "arrayFilters", "hint"})
    | {"bypassDocumentValidation", "collation", "let"},
)
COMMANDS: Final = {
    "insert": Command(insert, _ORDERED),
    "update": Command(update, _ORDERED | {"updates"}),
    "delete": Command(delete, _ORDERED | {"deletes"}),
    "findAndModify": _FIND_AND_MODIFY,
    "findandmodify": _FIND_AND_MODIFY,
}
