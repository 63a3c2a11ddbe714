"""INFO, its reset, and SLOWLOG."""

from operator import add
from typing import Final, cast

from zkv.gateway.redis.cluster.maxmemory import Memory
from zkv.gateway.redis.commands.registry import wrong_arity
from zkv.gateway.redis.commands.required_rights import ANY_USER, INSPECT, MANAGE
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import OK, RedisError, Reply
from zkv.gateway.redis.server.joined_info import joined_info
from zkv.gateway.redis.server.server_info import Visible, is_wanted
from zkv.gateway.redis.server.sessions.all_workers import at_all_workers
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session

_SHOWN: Final = 10  # entries of SLOWLOG GET
_BAD_COUNT: Final = "ERR count should be greater than or equal to -1"


@session_command("info", -1, "Describe the gateway", right=ANY_USER)
@at_all_workers(joined_info)
async def _info(session: Session, words: Words) -> Reply:
    names, info, may_read = {word.decode("latin-1").lower() for word in words}, session.info, session.rights.may_read
    has_counts = any(is_wanted(section, names) for section in ("keyspace", "memory", "stats"))
    counts = await info.keyspace.counts(may_read) if has_counts else {}
    memory = await info.maxmemory.last_known(session.database) if is_wanted("memory", names) else Memory()
    readable = tuple(filter(may_read, range(DATABASES)))
    keys = {database: counts[database] for database in readable if database in counts}
    measured = (session.database,) if memory.max_bytes and session.database in readable else readable
    if not memory.max_bytes or session.database not in readable:
        memory = memory._replace(used_bytes=sum([one.size for one in keys.values()]))
    peak = info.peaks[measured] = max(info.peaks.get(measured, 0), memory.used_bytes)
    expired = sum([info.keyspace.expired[database] for database in readable])
    evicted = sum([info.keyspace.evicted[database] for database in readable])
    visible = Visible(keys, expired, evicted, memory, session.mode.name, session.subscriptions.channels)
    return info.text(names, visible, peak)


@session_command("config|resetstat", 2, "Reset the statistics of this gateway", right=MANAGE)
@at_all_workers()
async def _config_resetstat(session: Session, words: Words) -> Reply:
    session.info.statistics.reset()
    session.info.keyspace.expired.clear()
    session.info.keyspace.evicted.clear()
    session.info.peaks.clear()
    return OK


@session_command("slowlog|get", -2, "List the last slow commands of this gateway", right=INSPECT)
async def _slowlog_get(session: Session, words: Words) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("slowlog|get"))
    count = n.integer(words[0], _BAD_COUNT) if words else _SHOWN
    if count < -1:
        raise RedisError(_BAD_COUNT)
    return cast(list[Reply], await _slow_commands(session, [b"%d" % count]))[: None if count < 0 else count]


@at_all_workers(lambda own, other: sorted(own + other, key=lambda entry: -entry[1]))
async def _slow_commands(session: Session, words: Words) -> Reply:
    count, own_id = int(words[0]), session.rights.access.workers.own_id
    entries = [*session.info.statistics.slow][: None if count < 0 else count]
    return [
        [own_id(one.number + 1) - 1, one.time_s, one.duration_us, [*one.words], one.address, one.client_name]
        for one in entries
    ]


@session_command("slowlog|len", 2, "Count the entries of the slow log", right=INSPECT)
@at_all_workers(add)
async def _slowlog_len(session: Session, words: Words) -> Reply:
    return len(session.info.statistics.slow)


@session_command("slowlog|reset", 2, "Empty the slow log", right=MANAGE)
@at_all_workers()
async def _slowlog_reset(session: Session, words: Words) -> Reply:
    session.info.statistics.slow.clear()
    return OK
