"""Commands on the server and on whole databases."""

from zkv.gateway.redis.commands.keyless import check_flush_mode
from zkv.gateway.redis.commands.random_members_and_scans import scan_options
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.model.key_names import ALL_NAMES, names_for
from zkv.gateway.redis.model.rows import SLOT_BYTES
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol.patterns import Glob, compile_glob
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.gateway.redis.server.sessions.registry import Words, outside_transactions, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.net import machine

_MATCHED_AT_ONCE = 256


@outside_transactions("scan")
async def _scan(session: Session, words: Words) -> Reply:
    options = scan_options(words[0], words[1:], has_type=True)
    wanted = names_for(options.pattern).within(session.mode.slots)
    page = await session.databases.scan(session.database, options.cursor, wanted, options.length)
    names = [key[SLOT_BYTES + 1 :] for key, kind in page.listed if kind and options.kind in ("", kind)]
    return [b"%d" % page.cursor, await _matching(options.pattern, names)]


@outside_transactions("keys")
async def _keys(session: Session, words: Words) -> Reply:
    pattern = compile_glob(words[0])
    found = await session.databases.names(session.database, names_for(pattern).within(session.mode.slots))
    return await _matching(pattern, [key for key, _ in found])


async def _matching(pattern: Glob, names: list[bytes]) -> list[bytes]:
    """Return the names that match. Other tasks can run after each group, which is smaller for a costly pattern."""
    found, size = list[bytes](), max(1, _MATCHED_AT_ONCE // pattern.cost)
    async for start in in_time_slices(range(0, len(names), size)):
        found += filter(pattern.fullmatch, names[start : start + size])
    return found


@outside_transactions("randomkey")
async def _randomkey(session: Session, words: Words) -> Reply:
    found = await session.databases.sample(session.database)
    if not found:  # a key can have moved, so only a list of one moment shows that there is none
        found = [key for key, _ in await session.databases.names(session.database, ALL_NAMES)]
    return found[int(machine.random() * len(found))] if found else None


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
