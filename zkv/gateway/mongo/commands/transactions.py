"""Transactions of several commands: each names its session and number, and `commitTransaction` ends them."""

from typing import Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.sessions import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.gateway.mongo.call import Call, Command, Reply

_ENDS: Final = frozenset({"commitTransaction", "abortTransaction"})
# Other commands are refused within a transaction, as MongoDB does.
_ALLOWED: Final = _ENDS | {
    *("find", "getMore", "killCursors", "insert", "update", "delete", "findAndModify", "findandmodify"),
    *("aggregate", "distinct", "create", "createIndexes"),
}


async def run_in_transaction(command: Command, call: Call) -> Reply:
    """Run a command as a part of its transaction. An error aborts the transaction."""
    if call.name not in _ALLOWED:
        what = f"Cannot run '{call.name}' in a multi-document transaction."
        raise DocumentError(what, Code.OperationNotSupportedInTransaction)
    if call.name in _ENDS:
        return await command.run(call)
    transactions, retry = call.gateway.transactions, _identity(call)
    if call.command.get("startTransaction"):
        transactions.begin(retry, call.gateway.store)
    opened = await transactions.enter(retry)
    call.transaction = opened.documents
    has_failed = True
    try:
        reply = await command.run(call)
        has_failed = "writeErrors" in reply
    finally:
        if has_failed:
            transactions.fail(retry, opened)
        else:
            transactions.leave(retry, opened)
    return reply


async def commit(call: Call) -> Reply:
    """Write everything that the transaction has changed. A repetition gets the outcome of the first attempt."""
    transactions, retry = call.gateway.transactions, _identity(call)
    try:
        opened = await transactions.enter(retry)
    except DocumentError:
        if not await call.run(commit_again(retry)):
            raise
        return {"ok": 1.0}
    try:
        await call.run(opened.documents.commit(retry))
    finally:
        transactions.end(retry, opened)
    return {"ok": 1.0}


async def abort(call: Call) -> Reply:
    """Forget what the transaction has changed. If another gateway has it, it cannot commit it from now on."""
    transactions, retry = call.gateway.transactions, _identity(call)
    try:
        transactions.end(retry, await transactions.enter(retry))
    except DocumentError:
        if not transactions.has_failed(retry) and await call.run(commit_again(retry)):
            what = f"Transaction with {{ txnNumber: {retry.number} }} has been committed."
            raise DocumentError(what, Code.TransactionCommitted, effect="done") from None
        raise
    return {"ok": 1.0}


def _identity(call: Call) -> RetryId:
    if not call.session or call.command.get("txnNumber") is None:
        raise DocumentError("a command of a transaction needs lsid and txnNumber", Code.InvalidOptions)
    return RetryId(call.session, call.number("txnNumber", 0))


COMMANDS: Final = {
    "commitTransaction": Command(commit, is_for_admin=True),
    "abortTransaction": Command(abort, is_for_admin=True),
}
