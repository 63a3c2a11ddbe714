"""Commands that start, end and kill sessions, and `configureFailPoint`.

The gateway does not register sessions. The outcome of a session's last retryable write is stored in the cluster.
"""

from collections.abc import Mapping
from itertools import product
from typing import Any, Final
from uuid import UUID

from bson import Binary

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.call import Call, Reply, session_bytes
from zkv.gateway.mongo.command_fields import ARRAY, BYTES, INTEGER, SESSION, TEXT, array_of, document_of, either
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.fail_points import DATA_FIELDS
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.limits import SESSION_MINUTES
from zkv.gateway.mongo.owners_and_user_shares import Owner, Selection
from zkv.net import machine

_PATTERN: Final = document_of(lsid=document_of(id=BYTES, uid=BYTES), uid=BYTES, users=ARRAY, roles=ARRAY)


@command("refreshSessions", right=Needs.LOGIN, value=array_of(SESSION))
async def keep_sessions(call: Call) -> Reply:
    """Nothing is needed: a session ends by itself 30 minutes after its last write."""
    return {"ok": 1.0}


@command("startSession", right=Needs.LOGIN)
async def start_session(call: Call) -> Reply:
    """Return a new session for clients that do not make the id themselves."""
    identity = UUID(bytes=machine.token_bytes(16), version=4)
    return {"id": {"id": Binary.from_uuid(identity)}, "timeoutMinutes": SESSION_MINUTES, "ok": 1.0}


@command("endSessions", right=Needs.NOTHING, value=array_of(SESSION))
async def end_sessions(call: Call) -> Reply:
    """Close the cursors of these sessions of the user, and abort their transactions."""
    sessions, own = frozenset(map(session_bytes, call.array(call.name))), call.owner.id
    if call.caller.is_admitted:
        call.gateway.end_sessions(lambda owner, session: owner.id == own and session in sessions)
    return {"ok": 1.0}


@command("killSessions", right=Needs.LOGIN, value=array_of(SESSION))
async def kill_sessions(call: Call) -> Reply:
    """End these sessions of the user and interrupt their commands; with an empty array, all of them."""
    sessions, own = frozenset(map(session_bytes, call.array(call.name))), call.owner.id
    return _kill(call, lambda owner, session: owner.id == own and (session in sessions or not sessions))


@command("killAllSessions", right=Needs.ADMIN_CLUSTER, value=array_of(document_of(user=TEXT, db=TEXT)))
async def kill_all_sessions(call: Call) -> Reply:
    """Kill the sessions of these users at this gateway; with an empty array, those of all."""
    users = frozenset(one.get("user") for one in call.array(call.name))
    if None in users:
        raise DocumentError("a user is given as {user: NAME, db: DATABASE}", Code.BadValue)
    return _kill(call, lambda owner, _: not users or (owner.login is not None and owner.login.user in users))


@command("killAllSessionsByPattern", right=Needs.ADMIN_CLUSTER, value=array_of(_PATTERN))
async def kill_by_pattern(call: Call) -> Reply:
    """Kill the sessions at this gateway that match a `uid` or an `lsid`; with an empty array, all."""
    patterns = frozenset(map(_pattern, call.array(call.name) or [{}]))

    def matches(owner: Owner, session: bytes) -> bool:
        return not patterns.isdisjoint(product((None, owner.uid), (None, session)))

    return _kill(call, matches)


def _pattern(given: Mapping[str, Any]) -> tuple[bytes | None, bytes | None]:
    """Parse a pattern of `killAllSessionsByPattern` into a user's digest and a session id. None matches any."""
    if given.get("users") is not None or given.get("roles") is not None:
        raise DocumentError("a pattern with users or roles is not supported: use killAllSessions", Code.NotImplemented)
    lsid, uid = given.get("lsid"), given.get("uid")
    if lsid is None:
        return None if uid is None else bytes(uid), None
    if lsid.get("uid") is None or uid is not None:
        raise DocumentError("a pattern is given as {lsid: {id: UUID, uid: DIGEST}} or {uid: DIGEST}", Code.BadValue)
    return bytes(lsid["uid"]), session_bytes({"id": lsid.get("id")})


def _kill(call: Call, matches: Selection) -> Reply:
    def is_chosen(owner: Owner, session: bytes) -> bool:
        return bool(session) and matches(owner, session)

    call.gateway.end_sessions(is_chosen)
    for other in call.gateway.running:
        other.is_killed |= is_chosen(other.owner, other.session)
    return {"ok": 1.0}


@command(
    "configureFailPoint",
    right=Needs.ADMIN_CLUSTER,
    value=TEXT,
    fields={"mode": either(TEXT, document_of(times=INTEGER, skip=INTEGER)), "data": document_of(**DATA_FIELDS)},
    is_for_admin=True,
)
async def configure_fail_point(call: Call) -> Reply:
    """Make commands fail, for the tests of drivers."""
    points = call.gateway.fail_points
    if points is None:
        raise DocumentError(f"no such command: '{call.name}'; the gateway needs --test-commands", Code.CommandNotFound)
    points.configure(call.command)
    return {"ok": 1.0}
