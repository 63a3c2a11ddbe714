"""Commands on the connection: HELLO, AUTH, SELECT, CLIENT."""

import re
from operator import add
from typing import Final

from zkv.gateway.redis.commands.flags import NOT_QUEUED, SECRET, WHILE_SUBSCRIBED
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import COMMANDS, wrong_arity
from zkv.gateway.redis.commands.required_rights import ANY_USER, INSPECT, MANAGE, NO_LOGIN
from zkv.gateway.redis.engine.rights import WRONG_PASSWORD
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.numbers import integer
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, OK, SYNTAX_ERROR, RedisError, Reply, Verbatim
from zkv.gateway.redis.server import server_info
from zkv.gateway.redis.server.sessions.all_workers import at_all_workers
from zkv.gateway.redis.server.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.net import machine

_HELLO_WITHOUT_LOGIN: Final = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
    "option can be used to authenticate the client and select the RESP protocol version at the same time"
)


@outside_transactions("ping")
async def _ping(session: Session, words: Words) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("ping"))
    if session.version == 2 and session.subscriptions.total:
        return [b"pong", words[0] if words else b""]
    return words[0] if words else "PONG"


@outside_transactions("select")
async def _select(session: Session, words: Words) -> Reply:
    session.database = session.selectable(words[0])
    return OK


@session_command("quit", -1, "Close the connection", right=NO_LOGIN, flags=NOT_QUEUED | WHILE_SUBSCRIBED)
async def _quit(session: Session, words: Words) -> Reply:
    session.is_closing = True
    return OK


@session_command(
    "reset", 1, "Return to the state of a new connection", right=NO_LOGIN, flags=NOT_QUEUED | WHILE_SUBSCRIBED
)
async def _reset(session: Session, words: Words) -> Reply:
    session.reset()
    return "RESET"


@session_command("hello", -1, "Choose the protocol version, and log in", right=NO_LOGIN, flags=NOT_QUEUED | SECRET)
async def _hello(session: Session, words: Words) -> Reply:
    options = Options(words)
    version = n.integer(options.value(), "ERR Protocol version is not an integer or out of range") if options else 0
    if words and version not in (2, 3):
        raise RedisError("NOPROTO unsupported protocol version")
    name, login = None, None
    while options:
        word = options.word()
        if word == "AUTH":
            login = options.value(), options.value()
        elif word == "SETNAME":
            name = _checked_name(options.value())
        else:
            raise RedisError("ERR Syntax error in HELLO option")  # without the word, which can be a password
    if login is not None:
        await _authenticate(session, *login)
    if not session.rights.is_admitted:
        raise RedisError(_HELLO_WITHOUT_LOGIN)
    session.version, session.name = version or session.version, session.name if name is None else name
    return {
        b"server": b"redis",
        b"version": server_info.VERSION.encode(),
        b"proto": session.version,
        b"id": session.number,
        b"mode": session.mode.name.encode(),
        b"role": b"master",
        b"modules": [],
    }


@session_command("auth", -2, "Log in", right=NO_LOGIN, flags=SECRET)
async def _auth(session: Session, words: Words) -> Reply:
    if len(words) > 2:
        raise RedisError(SYNTAX_ERROR)
    if len(words) == 1 and not session.rights.is_limited:
        raise RedisError(
            "ERR AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?"
        )
    await _authenticate(session, words[0] if len(words) == 2 else b"default", words[-1])
    return OK


async def _authenticate(session: Session, user: bytes, password: bytes) -> None:
    """Log in. In a cluster without users, only the name `default` is accepted, with any password."""
    if session.rights.is_limited:
        earlier = session.rights.user
        await session.rights.log_in(user, password)
        if session.rights.user != earlier:
            session.user_changed()
    elif user != b"default":
        raise RedisError(WRONG_PASSWORD)


@session_command("acl|whoami", 2, "Name the user of the connection", right=ANY_USER)
async def _acl_whoami(session: Session, words: Words) -> Reply:
    return session.rights.user.encode()


def _checked_name(name: bytes, what: str = "Client names") -> bytes:
    if len(name) > limits.CLIENT_NAME_BYTES_MAX:
        raise RedisError(f"ERR {what} cannot be longer than {limits.CLIENT_NAME_BYTES_MAX} bytes, the maximum of zkv")
    if not re.fullmatch(rb"[!-~]*", name):
        raise RedisError(f"ERR {what} cannot contain spaces, newlines or special characters.")
    return name


@session_command("client|setname", 3, "Name the connection", right=ANY_USER)
async def _client_setname(session: Session, words: Words) -> Reply:
    session.name = _checked_name(words[0])
    return OK


@session_command("client|getname", 2, "Read the name of the connection", right=ANY_USER)
async def _client_getname(session: Session, words: Words) -> Reply:
    return session.name or None


@session_command("client|id", 2, "Read the number of the connection", right=ANY_USER)
async def _client_id(session: Session, words: Words) -> Reply:
    return session.number


@session_command("client|setinfo", 4, "Name the client library or its version", right=ANY_USER)
async def _client_setinfo(session: Session, words: Words) -> Reply:
    name = words[0].decode("latin-1").upper()
    if name not in ("LIB-NAME", "LIB-VER"):
        raise RedisError(f"ERR Unrecognized option '{words[0].decode(errors='replace')}'")
    session.library[name] = _checked_name(words[1], words[0].decode())
    return OK


@session_command("client|info", 2, "Describe this connection", right=ANY_USER)
async def _client_info(session: Session, words: Words) -> Reply:
    return Verbatim(_line(session))


@session_command("client|list", -2, "Describe the connections of this gateway", right=INSPECT)
@at_all_workers(lambda own, other: Verbatim(own + other))
async def _client_list(session: Session, words: Words) -> Reply:
    chosen = list(session.sessions.by_number.values())
    kind = words[0].upper() if words else b""
    if kind == b"ID" and len(words) > 1:
        numbers = {n.integer(word, "ERR Invalid client ID") for word in words[1:]}
        chosen = [one for one in chosen if one.number in numbers]
    elif kind == b"TYPE" and len(words) == 2:
        if words[1].lower() not in (b"normal", b"pubsub", b"master", b"replica", b"slave"):
            raise RedisError(f"ERR Unknown client type '{words[1].decode(errors='replace')}'")
        is_listening = {b"normal": False, b"pubsub": True}.get(words[1].lower())
        chosen = [one for one in chosen if bool(one.subscriptions.total) is is_listening]
    elif words:
        raise RedisError(SYNTAX_ERROR)
    return Verbatim("".join(map(_line, chosen)))


def _line(session: Session) -> str:
    name, version = session.name.decode("latin-1"), session.library.get("LIB-VER", b"").decode("latin-1")
    library = session.library.get("LIB-NAME", b"").decode("latin-1")
    return (
        f"id={session.number} addr={session.wire.address} name={name} db={session.database} "
        f"sub={len(session.subscriptions.names['subscribe'])} "
        f"psub={len(session.subscriptions.names['psubscribe'])} "
        f"multi={len(session.transaction.calls) if session.transaction.is_open else -1} "
        f"cmd={session.command} user={session.rights.user} "
        f"lib-name={library} lib-ver={version} resp={session.version}\n"
    )


@session_command("client|kill", -3, "Close connections of this gateway", right=MANAGE)
@at_all_workers(lambda own, other: own if own == OK else own + other)
async def _client_kill(session: Session, words: Words) -> Reply:
    if len(words) % 2 and len(words) > 1:
        raise RedisError(SYNTAX_ERROR)
    wanted = {b"ADDR": words[0]} if len(words) == 1 else dict(zip(words[::2], words[1::2], strict=True))
    others = [one for one in session.sessions.by_number.values() if one is not session]
    for word, value in wanted.items():
        others = _matching(others, word.upper(), value)
    for one in others:
        one.wire.close()
    if len(words) > 1:
        return len(others)
    if not others:
        raise RedisError("ERR No such client")
    return OK


def _matching(sessions: list[Session], name: bytes, value: bytes) -> list[Session]:
    """Return the sessions that match the filter ID, ADDR or MAXAGE of CLIENT KILL. Another one raises RedisError."""
    if name == b"ID":
        return [one for one in sessions if value == b"%d" % one.number]
    if name == b"ADDR":
        return [one for one in sessions if value == one.wire.address.encode()]
    if name != b"MAXAGE":
        raise RedisError(SYNTAX_ERROR)
    age_s = n.integer(value, "ERR maxage is not an integer or out of range")
    if age_s <= 0:
        raise RedisError("ERR maxage should be greater than 0")
    return [one for one in sessions if machine.wall_s() - one.opened_s >= age_s]


@session_command("client|unblock", -3, "End the blocking command of a connection of this gateway", right=MANAGE)
@at_all_workers(add)
async def _client_unblock(session: Session, words: Words) -> Reply:
    if len(words) > 2:
        raise RedisError("ERR unknown subcommand or wrong number of arguments for 'UNBLOCK'. Try CLIENT HELP.")
    reason = words[1].upper() if len(words) > 1 else b"TIMEOUT"
    if reason not in (b"TIMEOUT", b"ERROR"):
        raise RedisError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    reply = RedisError("UNBLOCKED client unblocked via CLIENT UNBLOCK") if reason == b"ERROR" else NULL_ARRAY
    return int(await session.executor.blocked.unblock(integer(words[0]), reply))


@session_command("monitor", 1, "Receive each command that this gateway runs", right=INSPECT)
async def _monitor(session: Session, words: Words) -> Reply:
    await session.rights.access.workers.ask_others("redis monitor", session.number)
    session.rights.require(COMMANDS["monitor"], session.database)  # after the wait
    session.sessions.monitors[session.number] = session
    return OK


@session_command("client|no-evict", 3, "Do nothing: no client is evicted", right=ANY_USER)
@session_command("client|no-touch", 3, "Do nothing: no access time is kept", right=ANY_USER)
async def _client_no_evict(session: Session, words: Words) -> Reply:
    if words[0].upper() not in (b"ON", b"OFF"):
        raise RedisError(SYNTAX_ERROR)
    return OK


@session_command("client|reply", 3, "Turn replies on or off, or skip the next one", right=ANY_USER)
async def _client_reply(session: Session, words: Words) -> Reply:
    silenced = {b"ON": 0, b"OFF": float("inf"), b"SKIP": max(session.silenced, 2)}.get(words[0].upper())
    if silenced is None:
        raise RedisError(SYNTAX_ERROR)
    session.silenced = silenced
    return OK
