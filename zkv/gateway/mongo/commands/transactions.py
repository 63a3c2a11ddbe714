"""Runs commands within a multi-document transaction, and commits or aborts it.

Each command names its transaction by a session id and a number.
"""

from typing import Final

from zkv.core.access.rules import Right
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import DOCUMENT, Fields
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.handlers import HANDLERS, command

_FIELDS: Final[Fields] = {"recoveryToken": DOCUMENT}
# Drivers send it with a commit to another `mongos`. Each gateway finds the outcome by the session alone.
_RECOVERY_TOKEN: Final = {"recoveryShardId": "zkv"}


async def run_in_transaction(call: Call) -> Reply:
    """Run a command as a part of its transaction, which `startTransaction` first begins.

    An error of the handler aborts the transaction, and so does a reply with `writeErrors`.
    """
    if call.declared.ends_transaction:
        return await HANDLERS[call.name](call)
    if not call.declared.is_in_transactions:
        what = f"Cannot run '{call.name}' in a multi-document transaction."
        raise DocumentError(what, Code.OperationNotSupportedInTransaction)
    transactions, retry = call.gateway.transactions, call.retry_id
    if call.command.get("startTransaction"):
        kind = hash((retry.owner, call.name, str(call.command.get("$db")), str(call.command.get(call.name))))
        transactions.begin(retry, call.owner, call.gateway.store, kind)
    opened = await transactions.enter(retry)
    call.transaction = opened.documents
    has_failed = True
    try:
        call.share_rights(opened.opened)
        reply = await HANDLERS[call.name](call)
        has_failed = "writeErrors" in reply
        await call.refresh_cache()
        if call.cursor_id and call.name != "getMore":
            opened.cursors.append(call.cursor_id)
    finally:
        if has_failed:
            transactions.fail(retry, opened)
        else:
            transactions.leave(retry, opened)
    return reply | {"recoveryToken": _RECOVERY_TOKEN} if call.peer.is_mongos else reply


@command("commitTransaction", right=Needs.LOGIN, fields=_FIELDS, is_for_admin=True, ends_transaction=True)
async def commit(call: Call) -> Reply:
    """Write everything that the transaction has changed. A repetition gets the outcome of the first attempt."""
    transactions, retry = call.gateway.transactions, call.retry_id
    try:
        opened = await transactions.enter(retry)
    except DocumentError:
        if not await _is_committed(call, retry):
            raise
        call.is_repetition = True
        return {"ok": 1.0}
    try:
        call.share_rights(opened.opened)
        stores_outcome = opened.documents.has_writes or call.authority.may_some(Right.WRITE)
        await call.run(opened.documents.commit(retry if stores_outcome else None))
    finally:
        transactions.end(retry, opened)
    return {"ok": 1.0}


@command("abortTransaction", right=Needs.LOGIN, fields=_FIELDS, is_for_admin=True, ends_transaction=True)
async def abort(call: Call) -> Reply:
    """Forget what the transaction has changed. If another gateway has it, it cannot commit it from now on."""
    transactions, retry = call.gateway.transactions, call.retry_id
    try:
        transactions.end(retry, await transactions.enter(retry))
    except DocumentError:
        if not transactions.has_failed(retry) and await _is_committed(call, retry):
            what = f"Transaction with {{ txnNumber: {retry.number} }} has been committed."
            raise DocumentError(what, Code.TransactionCommitted, effect="done") from None
        raise
    return {"ok": 1.0}


async def _is_committed(call: Call, retry: RetryId) -> bool:
    """Return whether a transaction that is not open at this gateway has been committed.

    If it has not, `commit_again` also prevents a later commit. That is skipped for a user without the right to write. A
    user that may read nothing always gets False.
    """
    if not call.authority.may_some(Right.READ):
        return False
    return await call.run(commit_again(retry, aborts=call.authority.may_some(Right.WRITE)))
