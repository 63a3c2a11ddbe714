"""Commands for the cache of a client: CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO."""

from itertools import pairwise

from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.protocol.numbers import integer
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, Members, RedisError, Reply
from zkv.gateway.redis.server.sessions.invalidations import Tracking
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session


@session_command(
    "client|tracking", -3, "Get an invalidation when a key changes that was read or has a prefix", right=ANY_USER
)
async def _client_tracking(session: Session, words: Words) -> Reply:
    options, chosen, prefixes, redirect = Options(words), set[str](), list[bytes](), 0
    switch = options.word()
    while options:
        word = options.word()
        if word == "REDIRECT" and not redirect:
            redirect = integer(options.value())
            if await _owner_of(session, redirect) != session.rights.owner:
                raise RedisError("ERR The client ID you want redirect to does not exist")
        elif word in ("OPTIN", "OPTOUT", "BCAST"):
            chosen.add(word.lower())
        elif word == "PREFIX":
            prefixes.append(options.value())
        elif word == "NOLOOP":
            raise RedisError("ERR zkv: CLIENT TRACKING has no option NOLOOP; leave it out")
        else:
            raise RedisError(SYNTAX_ERROR)
    if switch == "ON":
        tracking = _track(session, chosen, _all_prefixes(session.tracking, chosen, prefixes), redirect)
        if tracking.prefixes and session.rights.may_read(session.database):
            await session.executor.tracked.await_feed(session.database, tracking)
    elif switch == "OFF":
        session.stop_tracking()
    else:
        raise RedisError(SYNTAX_ERROR)
    return OK


async def _owner_of(session: Session, number: int) -> object:
    """Return the user of a connection at any worker, or None if there is no such connection."""
    workers = session.rights.access.workers
    if workers.worker_of(number) != workers.number:
        return await workers.tell(workers.worker_of(number), "redis owner", number)
    target = session.sessions.by_number.get(number)
    return None if target is None else target.rights.owner


def _all_prefixes(tracking: Tracking | None, chosen: set[str], added: list[bytes]) -> list[bytes]:
    """Check the options of BCAST, and return the earlier and added prefixes in order. Without BCAST, return none."""
    if added and "bcast" not in chosen:
        raise RedisError("ERR PREFIX option requires BCAST mode to be enabled")
    if tracking is not None and (tracking.option == "bcast") != ("bcast" in chosen):
        raise RedisError(
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, "
            "and then re-enabling it with a different mode."
        )
    if "bcast" not in chosen:
        return []
    if len(chosen) > 1:
        raise RedisError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    prefixes = sorted({*added, *(tracking.prefixes if tracking is not None else ())}) if added else [b""]
    for shorter, longer in pairwise(prefixes):
        if longer.startswith(shorter):
            first, second = [one[:128].decode(errors="replace") for one in (longer, shorter)]
            raise RedisError(
                f"ERR Prefix '{first}' overlaps with the prefix '{second}'. "
                "Prefixes for a single client must not overlap."
            )
    return prefixes


def _track(session: Session, chosen: set[str], prefixes: list[bytes], redirect: int) -> Tracking:
    option = min(chosen, default="")
    if len(chosen) > 1:
        raise RedisError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if session.tracking is not None and {option, session.tracking.option} == {"optin", "optout"}:
        raise RedisError(
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, "
            "and then re-enabling it with a different mode."
        )
    if session.version == 2 and not redirect:
        raise RedisError("ERR zkv: this connection cannot get invalidations; send HELLO 3 first, or use REDIRECT")
    tracking = session.tracking or Tracking(session, option)
    tracking.set_prefixes(prefixes)
    session.tracking, tracking.option, tracking.redirect = tracking, option, redirect
    return tracking


@session_command("client|caching", 3, "Track the keys of the next command, or do not", right=ANY_USER)
async def _client_caching(session: Session, words: Words) -> Reply:
    tracking, answer = session.tracking, words[0].upper()
    if tracking is None:
        raise RedisError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode "
            "with OPTIN or OPTOUT mode enabled"
        )
    if (option := {b"YES": "OPTIN", b"NO": "OPTOUT"}.get(answer)) is None:
        raise RedisError(SYNTAX_ERROR)
    if tracking.option != option.lower():
        raise RedisError(
            f"ERR CLIENT CACHING {answer.decode()} is only valid when tracking is enabled in {option} mode."
        )
    tracking.caching = 2
    return OK


@session_command("client|getredir", 2, "Name the connection that gets the invalidations", right=ANY_USER)
async def _client_getredir(session: Session, words: Words) -> Reply:
    return -1 if session.tracking is None else session.tracking.redirect


@session_command("client|trackinginfo", 2, "Describe the tracking of this connection", right=ANY_USER)
async def _client_trackinginfo(session: Session, words: Words) -> Reply:
    tracking, flags = session.tracking, ["off"]
    if tracking is not None:
        caching = "caching-yes" if tracking.option == "optin" else "caching-no"
        is_broken = tracking.redirect and await _owner_of(session, tracking.redirect) is None
        flags = ["on", tracking.option, caching if tracking.caching else "", "broken_redirect" if is_broken else ""]
    redirect = await _client_getredir(session, words)
    prefixes: list[Reply] = [] if tracking is None else [*tracking.prefixes]
    return {b"flags": Members([flag.encode() for flag in flags if flag]), b"redirect": redirect, b"prefixes": prefixes}
