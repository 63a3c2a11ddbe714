"""Commands on the server and on whole databases."""

from typing import Final

from zkv.gateway.redis import numbers as n
from zkv.gateway.redis import server_info
from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.commands.keys import DATABASES
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.data.rows import SLOTS
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.sessions.registry import SESSION_COMMANDS, Words, session_command
from zkv.gateway.redis.sessions.session import Session
from zkv.net import machine

_SCAN_KEYS: Final = 10
_ALL_KEYS: Final = 2**62  # a scan of all keys that takes no snapshot


@session_command("scan", -2)
async def _scan(session: Session, words: Words) -> Reply:
    start = int(words[0]) if words[0].isdigit() else -1
    if start < 0:
        raise RedisError("ERR invalid cursor")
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
    found, following = await session.executor.names(session.database, start % SLOTS, count)
    names = [key for key, one in found if wanted.fullmatch(key) and kind in ("", one)]
    return [b"%d" % following, names]


@session_command("flushdb", -1)
async def _flushdb(session: Session, words: Words) -> Reply:
    _check_mode(words)
    await session.executor.flush([session.database])
    return OK


def _check_mode(words: Words) -> None:
    if len(words) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in words):
        raise RedisError(SYNTAX_ERROR)


@session_command("flushall", -1)
async def _flushall(session: Session, words: Words) -> Reply:
    _check_mode(words)
    await session.executor.flush(range(DATABASES))
    return OK


@session_command("dbsize", 1)
async def _dbsize(session: Session, words: Words) -> Reply:
    return len((await session.executor.names(session.database, 0, 0))[0])


@session_command("info", -1)
async def _info(session: Session, words: Words) -> Reply:
    names = [word.decode("latin-1").lower() for word in words]
    keys = 0
    if not names or {"keyspace", "all", "everything"} & {*names}:
        keys = len((await session.executor.names(0, 0, _ALL_KEYS))[0])
    return session.info.text(names, keys)


@session_command("config|get", -3)
async def _config_get(session: Session, words: Words) -> Reply:
    return server_info.settings(words)


@session_command("config|set", -4)
async def _config_set(session: Session, words: Words) -> Reply:
    for name in words[::2]:
        if name.lower() != b"notify-keyspace-events":
            shown = name.decode("latin-1")
            raise RedisError(f"ERR Unknown option or number of arguments for CONFIG SET - '{shown}'")
    return OK


@session_command("config|resetstat", 2)
async def _config_resetstat(session: Session, words: Words) -> Reply:
    return OK


@session_command("command", 1)
async def _command(session: Session, words: Words) -> Reply:
    return [server_info.describe(command) for command in COMMANDS.values()]


@session_command("command|count", 2)
async def _command_count(session: Session, words: Words) -> Reply:
    return len({name.partition("|")[0] for name in (*COMMANDS, *SESSION_COMMANDS)})


@session_command("command|info", -2)
async def _command_info(session: Session, words: Words) -> Reply:
    found = [server_info.find_command(name) for name in words]
    return [None if command is None else server_info.describe(command) for command in found]


@session_command("command|docs", -2)
async def _command_docs(session: Session, words: Words) -> Reply:
    return {}


@session_command("command|getkeys", -3)
async def _command_getkeys(session: Session, words: Words) -> Reply:
    command = server_info.find_command(words[0])
    if command is None:
        raise RedisError("ERR Invalid command specified")
    command.check_arity(words[1:])
    keys = command.keys(words[1:])
    if not keys:
        raise RedisError("ERR The command has no key arguments")
    return list(keys)


@session_command("module|list", 2)
async def _module_list(session: Session, words: Words) -> Reply:
    return []


@session_command("wait", 3)
async def _wait(session: Session, words: Words) -> Reply:
    n.integer(words[0])
    n.count(words[1], "ERR timeout is negative")
    return 0  # Redis replicas; a reply to a write already means that a majority of zkv's replicas has it


@session_command("readonly", 1)
@session_command("readwrite", 1)
async def _readonly(session: Session, words: Words) -> Reply:
    return OK


@session_command("asking", 1)
@session_command("cluster", -2)
async def _cluster(session: Session, words: Words) -> Reply:
    raise RedisError("ERR This instance has cluster support disabled")


@session_command("role", 1)
async def _role(session: Session, words: Words) -> Reply:
    return [b"master", 0, []]


@session_command("lastsave", 1)
async def _lastsave(session: Session, words: Words) -> Reply:
    return int(machine.wall_s())


@session_command("save", 1)
@session_command("bgsave", -1)
async def _save(session: Session, words: Words) -> Reply:
    return OK  # each write is on disk before its reply
