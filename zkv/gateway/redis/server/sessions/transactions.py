"""MULTI, EXEC and WATCH."""

from zkv.gateway.redis.commands.flags import NOT_QUEUED
from zkv.gateway.redis.commands.registry import all_keys
from zkv.gateway.redis.commands.required_rights import ANY_USER, READ
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol.replies import OK, RedisError, Reply
from zkv.gateway.redis.server.sessions.deferred_commands import all_replies, is_deferred
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session


@session_command("multi", 1, "Begin to queue a transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _multi(session: Session, words: Words) -> Reply:
    if session.transaction.is_open:
        raise RedisError("ERR MULTI calls can not be nested")
    session.transaction.is_open = True
    return OK


@session_command("discard", 1, "Drop the queued transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _discard(session: Session, words: Words) -> Reply:
    if not session.transaction.is_open:
        raise RedisError("ERR DISCARD without MULTI")
    session.transaction.end()
    return OK


@session_command("exec", 1, "Run the queued transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _exec(session: Session, words: Words) -> Reply:
    if not session.transaction.is_open:
        raise RedisError("ERR EXEC without MULTI")
    calls = session.transaction.calls
    watched = session.transaction.watched
    has_error = session.transaction.has_error
    session.transaction.end()
    if has_error:
        raise RedisError("EXECABORT Transaction discarded because of previous errors.")
    for call in calls:  # again: the rights can have changed
        session.rights.require(call.command, call.database)
    for database in dict.fromkeys([address.database for address in watched]):
        session.rights.require_read(database)
    on_keys = [call for call in calls if not is_deferred(call.command)]
    batch = CommandBatch(on_keys, version=session.version, rights=session.rights, watched=watched, is_transaction=True)
    replies = await session.execute(batch)
    if batch.is_refused:
        return replies[0]
    return replies if len(on_keys) == len(calls) else await all_replies(session, calls, replies)


@session_command(
    "watch", -2, "Let the next EXEC fail if these keys change", right=READ, flags=NOT_QUEUED, keys=all_keys
)
async def _watch(session: Session, words: Words) -> Reply:
    if session.transaction.is_open:
        raise RedisError("ERR WATCH inside MULTI is not allowed")
    addresses = [RowAddress(session.database, r.metadata_key(key)) for key in words]
    new = [address for address in dict.fromkeys(addresses) if address not in session.transaction.watched]
    session.transaction.reserve(new)
    session.transaction.watched |= await session.databases.watch(session.database, new)
    return OK


@session_command("unwatch", 1, "Forget the watched keys", right=ANY_USER)
async def _unwatch(session: Session, words: Words) -> Reply:
    session.transaction.unwatch()
    return OK
