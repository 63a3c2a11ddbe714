"""Commands without a key: on the whole database, on channels, and TIME.

Those on a database run here in a transaction or a script, and otherwise in `server.sessions.database_commands`.
"""

from collections.abc import Sequence

from zkv.documents.meter import each
from zkv.gateway.redis.commands.flags import PUBLISHES, WHILE_SUBSCRIBED
from zkv.gateway.redis.commands.keys import database_number
from zkv.gateway.redis.commands.random_members_and_scans import scan_options
from zkv.gateway.redis.commands.registry import Context, Message, command, no_keys, reachable, wrong_arity
from zkv.gateway.redis.commands.required_rights import ANY_USER, PUBLISH, READ, WRITE, WRITE_ALL
from zkv.gateway.redis.model.key_names import names_for
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply


@command("keys", 2, no_keys, "List the keys that match a pattern", right=READ)
def keys(c: Context, pattern: bytes) -> Reply:
    """KEYS pattern"""
    wanted = compile_glob(pattern)
    return [key for key in c.names(names_for(wanted)) if wanted.fullmatch(key)]


@command("scan", -2, no_keys, "Iterate over the keys of the database", right=READ)
def scan(c: Context, cursor: bytes, *words: bytes) -> Reply:
    """SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]"""
    options = scan_options(cursor, words, has_type=True)
    page = c.scan(options.cursor, names_for(options.pattern), options.length)
    return [b"%d" % page.cursor, [one.name for one in each(page.listed) if options.selects(one)]]


@command("dbsize", 1, no_keys, "Count the keys of the database", right=READ)
def dbsize(c: Context) -> Reply:
    """DBSIZE"""
    return c.count_keys()


@command("randomkey", 1, no_keys, "Pick a random key", right=READ)
def randomkey(c: Context) -> Reply:
    """RANDOMKEY"""
    names = c.some_names()
    return names[int(c.random() * len(names))] if names else None


@command("flushdb", -1, no_keys, "Delete all keys of the database", right=WRITE)
def flushdb(c: Context, *mode: bytes) -> Reply:
    """FLUSHDB [ASYNC | SYNC]"""
    check_flush_mode(mode)
    c.flush([c.database])
    return OK


@command("flushall", -1, no_keys, "Delete all keys of all databases", right=WRITE_ALL)
def flushall(c: Context, *mode: bytes) -> Reply:
    """FLUSHALL [ASYNC | SYNC]"""
    check_flush_mode(mode)
    c.flush(range(DATABASES))
    return OK


def check_flush_mode(words: Sequence[bytes]) -> None:
    """Raise RedisError unless the arguments are those of FLUSHDB: none, SYNC or ASYNC."""
    if len(words) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in words):
        raise RedisError(SYNTAX_ERROR)


@command("swapdb", 3, no_keys, "Swap two empty databases", right=WRITE_ALL)
def swapdb(c: Context, one: bytes, other: bytes) -> Reply:
    """SWAPDB database database"""
    n.integer(one, "ERR invalid first DB index")
    n.integer(other, "ERR invalid second DB index")
    databases = database_number(one), database_number(other)
    if databases[0] == databases[1]:
        return OK
    if any(c.other_database(number).count_keys() for number in databases):
        raise RedisError("ERR zkv swaps only empty databases")
    return OK


@command("time", 1, no_keys, "Read the clock of the gateway", right=ANY_USER)
def time(c: Context) -> Reply:
    """TIME"""
    return [b"%d" % (c.now_ms // 1_000), b"%d" % (c.now_ms % 1_000 * 1_000)]


@command("ping", -1, no_keys, "Test the connection", right=ANY_USER, flags=WHILE_SUBSCRIBED)
def ping(c: Context, *text: bytes) -> Reply:
    """PING [text]"""
    if len(text) > 1:
        raise RedisError(wrong_arity("ping"))
    return text[0] if text else "PONG"


@command("select", 2, no_keys, "Use another database", right=ANY_USER)
def select(c: Context, database: bytes) -> Reply:
    """SELECT database"""
    c.select(reachable("SELECT", database_number(database), is_cluster=c.is_cluster))  # for the rest of a script
    return OK


@command("wait", 3, no_keys, "Return at once: each write is already replicated", right=ANY_USER)
def wait(c: Context, replicas: bytes, timeout: bytes) -> Reply:
    """WAIT replicas timeout"""
    n.integer(replicas)
    n.count(timeout, "ERR timeout is negative")
    return 0  # Redis replicas; a reply to a write already means that a majority of zkv's replicas has it


@command("echo", 2, no_keys, "Return the argument", right=ANY_USER)
def echo(c: Context, text: bytes) -> Reply:
    """ECHO text"""
    return text


@command("publish", 3, no_keys, "Send a message to a channel", right=PUBLISH, flags=PUBLISHES)
def publish(c: Context, channel: bytes, text: bytes) -> Reply:
    """PUBLISH channel message"""
    return c.publish(Message(channel, text))


@command("spublish", 3, no_keys, "Send a message to a shard channel", right=PUBLISH, flags=PUBLISHES)
def spublish(c: Context, channel: bytes, text: bytes) -> Reply:
    """SPUBLISH channel message"""
    return c.publish(Message(channel, text, is_sharded=True))
