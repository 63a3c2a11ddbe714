"""Commands on the server and on whole databases."""

from functools import partial
from typing import Final

from zkv.errors import NotPossible, ZkvError
from zkv.gateway.redis import limits, server_info
from zkv.gateway.redis import numbers as n
from zkv.gateway.redis.commands.flags import SECRET
from zkv.gateway.redis.commands.needs import ANY_USER, WRITE_ALL
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.data.rows import SLOTS
from zkv.gateway.redis.execution import error_reply
from zkv.gateway.redis.maxmemory import BYTES, POLICY, Memory, invalid_setting
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.sessions.session import Session
from zkv.gateway.redis.tables import DATABASES
from zkv.gateway.redis.turns import in_turns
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
    _check_mode(words)
    await session.databases.flush([session.database])
    return OK


def _check_mode(words: Words) -> None:
    if len(words) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in words):
        raise RedisError(SYNTAX_ERROR)


@session_command("flushall", -1, "Delete all keys of all databases", right=WRITE_ALL)
async def _flushall(session: Session, words: Words) -> Reply:
    _check_mode(words)
    await session.databases.flush(range(DATABASES))
    return OK


@outside_transactions("dbsize")
async def _dbsize(session: Session, words: Words) -> Reply:
    return session.mode.share(await session.databases.count(session.database))


@session_command("info", -1, "Describe the gateway", right=ANY_USER)
async def _info(session: Session, words: Words) -> Reply:
    names = {word.decode("latin-1").lower() for word in words}
    counts = {}
    if not names or {"keyspace", "default", "all", "everything"} & names:
        counts = await session.info.keyspace.counts(session.rights.may_read)
    memory = Memory()
    if not names or {"memory", "default", "all", "everything"} & names:
        memory = await session.info.maxmemory.last_known(session.database)
    keys = {database: one for database, one in counts.items() if session.rights.may_read(database)}
    return session.info.text(
        names,
        keys,
        memory if session.rights.may_read(session.database) else memory._replace(used_bytes=0),
        session.mode.name,
    )


@session_command("config|get", -3, "Read settings", right=ANY_USER)
async def _config_get(session: Session, words: Words) -> Reply:
    found: set[bytes] = set()
    async for pattern in in_turns(words):
        found.update(filter(compile_glob(pattern.lower()).fullmatch, server_info.SETTINGS))
    settings = dict(server_info.SETTINGS)
    if found & {BYTES, POLICY}:
        try:
            memory = await session.info.maxmemory.read(session.database)
        except ZkvError as error:
            raise error_reply(error) from error
        settings |= {BYTES: b"%d" % memory.max_bytes, POLICY: memory.policy.encode()}
    return {name: value for name, value in settings.items() if name in found}


@session_command(
    "config|set",
    -4,
    "Change settings; those of memory need the admin right on all databases",
    right=ANY_USER,
    flags=SECRET,
)
async def _config_set(session: Session, words: Words) -> Reply:
    if len(words) % 2:
        raise RedisError(SYNTAX_ERROR)
    settings: dict[bytes, bytes] = {}
    for name, value in zip(words[::2], words[1::2], strict=True):
        if name.lower() not in server_info.SETTINGS:
            shown = name.decode("latin-1")
            raise RedisError(f"ERR Unknown option or number of arguments for CONFIG SET - '{shown}'")
        if name.lower() in settings:
            raise invalid_setting(name, "duplicate parameter")
        if name.lower() not in (BYTES, POLICY) and value.lower() != server_info.SETTINGS[name.lower()]:
            raise invalid_setting(name, "can't set immutable config")
        settings[name.lower()] = value
    if BYTES in settings or POLICY in settings:
        session.rights.require_admin("config|set")
        try:
            await session.info.maxmemory.change(settings)
        except NotPossible as error:
            raise invalid_setting(BYTES, error.what) from error
        except ZkvError as error:
            raise error_reply(error) from error
    return OK


@session_command("config|resetstat", 2, "Do nothing: there are no statistics to reset", right=ANY_USER)
async def _config_resetstat(session: Session, words: Words) -> Reply:
    return OK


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
