"""Commands on the server and on whole databases."""

from typing import Final

from zkv.gateway.redis import numbers as n
from zkv.gateway.redis import server_info
from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.commands.flags import SECRET
from zkv.gateway.redis.commands.needs import ANY_USER, WRITE_ALL
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.data.rows import SLOTS
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.sessions.session import Session
from zkv.gateway.redis.tables import DATABASES
from zkv.net import machine

_SCAN_KEYS: Final = 10
_ALL_KEYS: Final = 2**62  # a scan of all keys that takes no snapshot


@outside_transactions("scan")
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
    found, following = await session.databases.names(session.database, start % SLOTS, count)
    names = [key for key, one in found if wanted.fullmatch(key) and kind in ("", one)]
    return [b"%d" % following, names]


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
    return len((await session.databases.names(session.database, 0, 0))[0])


@session_command("info", -1, "Describe the gateway", right=ANY_USER)
async def _info(session: Session, words: Words) -> Reply:
    names = [word.decode("latin-1").lower() for word in words]
    keys = 0
    if (not names or {"keyspace", "all", "everything"} & {*names}) and session.rights.may_read(0):
        keys = len((await session.databases.names(0, 0, _ALL_KEYS))[0])
    return session.info.text(names, keys)


@session_command("config|get", -3, "Read settings", right=ANY_USER)
async def _config_get(session: Session, words: Words) -> Reply:
    return server_info.settings(words)


@session_command("config|set", -4, "Change settings", right=ANY_USER, flags=SECRET)
async def _config_set(session: Session, words: Words) -> Reply:
    if len(words) % 2:
        raise RedisError(SYNTAX_ERROR)
    for name in words[::2]:
        if name.lower() != b"notify-keyspace-events":
            shown = name.decode("latin-1")
            raise RedisError(f"ERR Unknown option or number of arguments for CONFIG SET - '{shown}'")
    return OK


@session_command("config|resetstat", 2, "Do nothing: there are no statistics to reset", right=ANY_USER)
async def _config_resetstat(session: Session, words: Words) -> Reply:
    return OK


@session_command("command", 1, "Describe all commands", right=ANY_USER)
async def _command(session: Session, words: Words) -> Reply:
    return [server_info.describe(command) for command in COMMANDS.values()]


@session_command("command|count", 2, "Count the commands", right=ANY_USER)
async def _command_count(session: Session, words: Words) -> Reply:
    return len({name.partition("|")[0] for name in COMMANDS})


@session_command("command|info", -2, "Describe some commands", right=ANY_USER)
async def _command_info(session: Session, words: Words) -> Reply:
    found = [server_info.find_command(name) for name in words]
    return [None if command is None else server_info.describe(command) for command in found]


@session_command("command|docs", -2, "Summarize commands", right=ANY_USER)
async def _command_docs(session: Session, words: Words) -> Reply:
    return {}


@session_command("command|getkeys", -3, "Find the keys among the words of a command", right=ANY_USER)
async def _command_getkeys(session: Session, words: Words) -> Reply:
    command = server_info.find_command(words[0])
    if command is None:
        raise RedisError("ERR Invalid command specified")
    command.check_arity(words[1:])
    keys = command.keys(words[1:])
    if not keys:
        raise RedisError("ERR The command has no key arguments")
    return list(keys)


@session_command("module|list", 2, "Return an empty list: there are no modules", right=ANY_USER)
async def _module_list(session: Session, words: Words) -> Reply:
    return []


@session_command("wait", 3, "Return at once: each write is already replicated", right=ANY_USER)
async def _wait(session: Session, words: Words) -> Reply:
    n.integer(words[0])
    n.count(words[1], "ERR timeout is negative")
    return 0  # Redis replicas; a reply to a write already means that a majority of zkv's replicas has it


@session_command("readonly", 1, "Do nothing: this is no Redis Cluster", right=ANY_USER)
@session_command("readwrite", 1, "Do nothing: this is no Redis Cluster", right=ANY_USER)
async def _readonly(session: Session, words: Words) -> Reply:
    return OK


@session_command("asking", 1, "Fail: this is no Redis Cluster", right=ANY_USER)
@session_command("cluster", -2, "Fail: this is no Redis Cluster", right=ANY_USER)
async def _cluster(session: Session, words: Words) -> Reply:
    raise RedisError("ERR This instance has cluster support disabled")


@session_command("role", 1, "Name the role, which is always master", right=ANY_USER)
async def _role(session: Session, words: Words) -> Reply:
    return [b"master", 0, []]


@session_command("lastsave", 1, "Return the present time", right=ANY_USER)
async def _lastsave(session: Session, words: Words) -> Reply:
    return int(machine.wall_s())


@session_command("save", 1, "Do nothing: each write is already on disk", right=ANY_USER)
@session_command("bgsave", -1, "Do nothing: each write is already on disk", right=ANY_USER)
async def _save(session: Session, words: Words) -> Reply:
    if [word.upper() for word in words] not in ([], [b"SCHEDULE"]):
        raise RedisError(SYNTAX_ERROR)
    return OK  # each write is on disk before its reply
