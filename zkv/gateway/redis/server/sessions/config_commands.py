"""CONFIG GET and CONFIG SET. No setting is ignored: it takes effect, or it accepts only the value that it has."""

from collections import deque
from collections.abc import Mapping
from typing import Final

from zkv.errors import NotPossible, ZkvError
from zkv.gateway.connections.connection_limits import host_connections_max
from zkv.gateway.redis.cluster.maxmemory import BYTES, POLICY, invalid_setting
from zkv.gateway.redis.commands.flags import SECRET
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.model.keyspace_event_setting import parse_flags, shown_flags
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.gateway.redis.server.sessions.all_workers import at_all_workers
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session

_EVENTS: Final = b"notify-keyspace-events"
_SLOWER_THAN: Final = b"slowlog-log-slower-than"
_SLOW_LENGTH: Final = b"slowlog-max-len"
_BUSY: Final = (b"busy-reply-threshold", b"lua-time-limit")  # two names of one setting
_CHANGEABLE: Final = (BYTES, POLICY, _EVENTS, _SLOWER_THAN, _SLOW_LENGTH, *_BUSY)


def _fixed() -> dict[bytes, bytes]:
    return {
        b"appendfsync": b"always",
        b"appendonly": b"yes",
        b"databases": b"%d" % DATABASES,
        b"maxclients": b"%d" % host_connections_max(),
        b"proto-max-bulk-len": b"%d" % limits.STRING_BYTES_MAX,
        b"save": b"",
        b"timeout": b"0",
    }


@session_command("config|get", -3, "Read settings", right=ANY_USER)
async def _config_get(session: Session, words: Words) -> Reply:
    info, settings, found = session.info, _fixed(), set[bytes]()
    async for pattern in in_time_slices(words):
        found.update(filter(compile_glob(pattern.lower()).fullmatch, (*settings, *_CHANGEABLE)))
    settings[_SLOWER_THAN] = b"%d" % info.statistics.slower_than_us
    settings[_SLOW_LENGTH] = b"%d" % (info.statistics.slow.maxlen or 0)
    settings |= dict.fromkeys(_BUSY, b"%d" % session.executor.running_scripts.threshold_ms)
    try:
        if found & {BYTES, POLICY}:
            memory = await info.maxmemory.read(session.database)
            settings |= {BYTES: b"%d" % memory.max_bytes, POLICY: memory.policy.encode()}
        if _EVENTS in found:
            settings[_EVENTS] = shown_flags(await info.events.flags()).encode()
    except ZkvError as error:
        raise error_reply(error) from error
    return {name: settings[name] for name in sorted(found)}


@session_command(
    "config|set",
    -4,
    "Change settings; those of memory and events need admin on all databases, the others on `*`",
    right=ANY_USER,
    flags=SECRET,
)
async def _config_set(session: Session, words: Words) -> Reply:
    settings = _named(words)
    threshold, length, busy_ms = _of_gateway(settings)
    if len(busy_ms) > 1:
        raise invalid_setting(_BUSY[1], "duplicate parameter")
    if threshold is not None or length is not None or busy_ms:
        session.rights.require(COMMANDS["slowlog|reset"], session.database)
    try:
        await _change_cluster(session, settings)
    except NotPossible as error:
        raise invalid_setting(BYTES, error.what) from error
    except ZkvError as error:
        raise error_reply(error) from error
    return await _change_gateway(session, words)


def _of_gateway(settings: Mapping[bytes, bytes]) -> tuple[int | None, int | None, list[int]]:
    threshold = _number(settings, _SLOWER_THAN, -1, n.INT_MAX)
    length = _number(settings, _SLOW_LENGTH, 0, limits.SLOW_COMMANDS_MAX)
    busy_ms = [one for name in _BUSY if (one := _number(settings, name, 0, n.INT_MAX)) is not None]
    return threshold, length, busy_ms


@at_all_workers()
async def _change_gateway(session: Session, words: Words) -> Reply:
    threshold, length, busy_ms = _of_gateway(_named(words))
    statistics = session.info.statistics
    if threshold is not None:
        statistics.set_threshold(threshold)
    if length is not None:
        statistics.slow = deque([*statistics.slow][:length], length)
    if busy_ms:
        session.executor.running_scripts.threshold_ms = busy_ms[0]
    return OK


def _named(words: Words) -> dict[bytes, bytes]:
    if len(words) % 2:
        raise RedisError(SYNTAX_ERROR)
    settings, fixed = dict[bytes, bytes](), _fixed()
    for word, value in zip(words[::2], words[1::2], strict=True):
        name = word.lower()
        if name not in fixed and name not in _CHANGEABLE:
            shown = word.decode(errors="replace")
            raise RedisError(f"ERR Unknown option or number of arguments for CONFIG SET - '{shown}'")
        if name in settings:
            raise invalid_setting(word, "duplicate parameter")
        if name in fixed and value.lower() != fixed[name]:
            raise invalid_setting(word, "can't set immutable config")
        settings[name] = value
    return settings


def _number(settings: Mapping[bytes, bytes], name: bytes, lowest: int, highest: int) -> int | None:
    if name not in settings:
        return None
    number = n.integer(settings[name], str(invalid_setting(name, "argument couldn't be parsed into an integer")))
    if not lowest <= number <= highest:
        raise invalid_setting(name, f"argument must be between {lowest} and {highest} inclusive")
    return number


async def _change_cluster(session: Session, settings: Mapping[bytes, bytes]) -> None:
    """Change the settings that all gateways share. Setting the events to their present value needs no right."""
    flags = parse_flags(settings.get(_EVENTS, b"").decode("latin-1"))
    if flags is None:
        raise invalid_setting(_EVENTS, "Invalid event class character. Use 'Ag$lshzxeKEtdn'.")
    if _EVENTS in settings and flags != await session.info.events.flags():
        session.rights.require_admin("config|set")
    elif _EVENTS in settings and not session.rights.may_administer():
        settings = {name: value for name, value in settings.items() if name != _EVENTS}
    if flags and not await session.info.events.are_possible():
        raise invalid_setting(_EVENTS, "this server has no cluster")
    if BYTES in settings or POLICY in settings:
        session.rights.require_admin("config|set")
        await session.info.maxmemory.change(settings)
    if _EVENTS in settings:
        await session.info.events.change(flags)
