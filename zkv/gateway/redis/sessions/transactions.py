"""MULTI, EXEC and WATCH."""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.commands import Put
from zkv.errors import ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.commands.flags import NOT_QUEUED
from zkv.gateway.redis.commands.needs import ANY_USER, READ
from zkv.gateway.redis.commands.registry import all_keys
from zkv.gateway.redis.data import rows as r
from zkv.gateway.redis.data.store import RowAddress, StoredRow, version_of
from zkv.gateway.redis.execution import Group, error_reply
from zkv.gateway.redis.replies import OK, RedisError, Reply
from zkv.gateway.redis.sessions.registry import Words, session_command
from zkv.gateway.redis.sessions.session import Session

_MARKERS_MAX: Final = 64  # in one commit, which has at most so many shards


@session_command("multi", 1, "Begin to queue a transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _multi(session: Session, words: Words) -> Reply:
    if session.queue is not None:
        raise RedisError("ERR MULTI calls can not be nested")
    session.queue, session.has_queue_error = [], False
    return OK


@session_command("discard", 1, "Drop the queued transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _discard(session: Session, words: Words) -> Reply:
    if session.queue is None:
        raise RedisError("ERR DISCARD without MULTI")
    session.queue, session.watched = None, {}
    return OK


@session_command("exec", 1, "Run the queued transaction", right=ANY_USER, flags=NOT_QUEUED)
async def _exec(session: Session, words: Words) -> Reply:
    if session.queue is None:
        raise RedisError("ERR EXEC without MULTI")
    calls, watched = session.queue, session.watched
    session.queue, session.watched = None, {}
    if session.has_queue_error:
        raise RedisError("EXECABORT Transaction discarded because of previous errors.")
    for call in calls:  # again: the rights can have changed
        session.rights.require(call.command, call.database)
    group = Group(calls, version=session.version, rights=session.rights, watched=watched, is_transaction=True)
    replies = await session.executor.execute(group)
    return replies[0] if group.is_refused else replies


@session_command(
    "watch", -2, "Let the next EXEC fail if these keys change", right=READ, flags=NOT_QUEUED, keys=all_keys
)
async def _watch(session: Session, words: Words) -> Reply:
    if session.queue is not None:
        session.has_queue_error = True
        raise RedisError("ERR WATCH inside MULTI is not allowed")
    addresses = [RowAddress(session.database, r.head_key(key)) for key in words]
    new = [address for address in dict.fromkeys(addresses) if address not in session.watched]
    try:
        for start in range(0, len(new), _MARKERS_MAX):
            session.watched |= await _versions(session, new[start : start + _MARKERS_MAX])
    except ZkvError as error:
        error.effect = "none"  # a marker changes no key
        raise error_reply(error) from error
    return OK


async def _versions(session: Session, addresses: Sequence[RowAddress]) -> dict[RowAddress, int]:
    """Versions that each later write of the keys changes. A key that does not exist gets a marker for that."""
    executor, versions = session.executor, dict[RowAddress, int]()
    while addresses:
        rows, now_ms = (await executor.rows.load(addresses)).rows, r.now_ms()
        executor.recent.loaded(rows)
        absent = {address: version_of(row) for address, row in rows.items() if _needs_marker(row, now_ms)}
        versions |= {address: 0 if address in absent else version_of(row) for address, row in rows.items()}
        if not absent or not await session.relay.all_know_markers():
            break
        marker = r.encode_marker(now_ms + int(limits.WATCH_S * 1_000))
        written = await executor.rows.commit(absent, [(one.database, Put(one.key, marker)) for one in absent])
        marked = {one: version for one, version in zip(absent, written or (), strict=False) if version}
        executor.recent.written({one: StoredRow(marker, version) for one, version in marked.items()})
        versions |= marked
        addresses = [one for one in absent if one not in marked]
    return versions


def _needs_marker(row: StoredRow | None, now_ms: int) -> bool:
    return row is None or (r.has_expired(row.value, now_ms) and not r.is_marker(row.value))


@session_command("unwatch", 1, "Forget the watched keys", right=ANY_USER)
async def _unwatch(session: Session, words: Words) -> Reply:
    session.watched = {}
    return OK
