"""Commands on the server and on whole databases."""

from functools import partial
from typing import Final

from zkv.gateway.redis.commands.names import check_flush_mode
from zkv.gateway.redis.commands.needs import ANY_USER
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.model.rows import SLOTS
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.protocol.turns import in_turns
from zkv.gateway.redis.server.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.net import machine

_SCAN_KEYS: Final = 10


@outside_transactions("scan")
async def _scan(session: Session, words: Words) -> Reply:
    start = n.unsigned(words[0], "ERR invalid cursor")
    options, wanted, kind, count = Options(words[1:]), compile_glob(b"*"), "", _SCAN_KEYS
    while options:
        word = options.word()
        if word == "MATCH":
            wanted = compile_glob(options.value())
        elif word == "TYPE":
            kind = options.value().decode("latin-1").lower()
        elif word == "COUNT":
            count = options.integer()
            if count < 1:
                raise RedisError(SYNTAX_ERROR)
        else:
            raise RedisError(SYNTAX_ERROR)
    found, following = await session.databases.names(session.database, start % SLOTS, min(count, limits.SCAN_KEYS))
    names = [key async for key, one in in_turns(found) if wanted.fullmatch(key) and kind in ("", one)]
    return [b"%d" % following, [*filter(session.mode.owns, names)]]


@outside_transactions("keys")
async def _keys(session: Session, words: Words) -> Reply:
    wanted = compile_glob(words[0])
    found, _ = await session.databases.names(session.database, 0, 0)
    return [key async for key, _ in in_turns(found) if wanted.fullmatch(key) and session.mode.owns(key)]


@outside_transactions("randomkey")
async def _randomkey(session: Session, words: Words) -> Reply:
    names = partial(session.databases.names, session.database)
    found, following = await names(int(machine.random() * SLOTS), _SCAN_KEYS)
    if not following:
        found += (await names(0, _SCAN_KEYS))[0]
    found = found or (await names(0, 0))[0]  # at one moment: a key can have moved
    return found[int(machine.random() * len(found))][0] if found else None


@outside_transactions("flushdb")
async def _flushdb(session: Session, words: Words) -> Reply:
    check_flush_mode(words)
    await session.databases.flush([session.database])
    return OK


@outside_transactions("flushall")
async def _flushall(session: Session, words: Words) -> Reply:
    check_flush_mode(words)
    await session.databases.flush(range(DATABASES))
    return OK


@outside_transactions("dbsize")
async def _dbsize(session: Session, words: Words) -> Reply:
    return session.mode.share(await session.databases.count(session.database))


@session_command("module|list", 2, "Return an empty list: there are no modules", right=ANY_USER)
async def _module_list(session: Session, words: Words) -> Reply:
    return []


@session_command("lastsave", 1, "Return the present time", right=ANY_USER)
async def _lastsave(session: Session, words: Words) -> Reply:
    return int(machine.wall_s())


@session_command("save", 1, "Do nothing: each write is already on disk", right=ANY_USER)
@session_command("bgsave", -1, "Do nothing: each write is already on disk", right=ANY_USER)
async def _save(session: Session, words: Words) -> Reply:
    if [word.upper() for word in words] not in ([], [b"SCHEDULE"]):
        raise RedisError(SYNTAX_ERROR)
    return OK  # each write is on disk before its reply
