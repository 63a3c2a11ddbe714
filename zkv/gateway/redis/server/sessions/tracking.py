"""Commands for the cache of a client: CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO."""

from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.protocol.numbers import integer
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, Members, RedisError, Reply
from zkv.gateway.redis.server.sessions.invalidations import Tracking
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session


@session_command("client|tracking", -3, "Get an invalidation when a key changes that was read", right=ANY_USER)
async def _client_tracking(session: Session, words: Words) -> Reply:
    options, chosen, redirect = Options(words), set[str](), 0
    switch = options.word()
    while options:
        word = options.word()
        if word == "REDIRECT" and not redirect:
            redirect = integer(options.value())
            target = session.sessions.by_number.get(redirect)
            if target is None or target.rights.owner != session.rights.owner:
                raise RedisError("ERR The client ID you want redirect to does not exist")
        elif word in ("OPTIN", "OPTOUT"):
            chosen.add(word.lower())
        elif word in ("BCAST", "PREFIX", "NOLOOP"):
            raise RedisError(f"ERR zkv: CLIENT TRACKING has no option {word}; track the keys that are read, without it")
        else:
            raise RedisError(SYNTAX_ERROR)
    if switch == "ON":
        _track(session, chosen, redirect)
    elif switch == "OFF":
        session.stop_tracking()
    else:
        raise RedisError(SYNTAX_ERROR)
    return OK


def _track(session: Session, chosen: set[str], redirect: int) -> None:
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
    session.tracking = session.tracking or Tracking(session, option)
    session.tracking.option, session.tracking.redirect = option, redirect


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
        is_broken = tracking.redirect and tracking.redirect not in session.sessions.by_number
        flags = ["on", tracking.option, caching if tracking.caching else "", "broken_redirect" if is_broken else ""]
    redirect = await _client_getredir(session, words)
    return {b"flags": Members([flag.encode() for flag in flags if flag]), b"redirect": redirect, b"prefixes": []}
