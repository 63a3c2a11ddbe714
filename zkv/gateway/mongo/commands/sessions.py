"""Sessions and cursors. A session needs no registration: its name and its last write are stored with its documents."""

from typing import Final
from uuid import UUID

from bson import Binary

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.call import Call, Command, Reply, session_bytes
from zkv.gateway.mongo.limits import SESSION_MINUTES
from zkv.net import machine


async def keep_sessions(call: Call) -> Reply:
    """A session ends by itself 30 minutes after its last write; nothing refreshes it."""
    return {"ok": 1.0}


async def start_session(call: Call) -> Reply:
    """Return a new session for clients that do not make the id themselves."""
    identity = UUID(bytes=machine.token_bytes(16), version=4)
    return {"id": {"id": Binary.from_uuid(identity)}, "timeoutMinutes": SESSION_MINUTES, "ok": 1.0}


async def end_sessions(call: Call) -> Reply:
    """Close the cursors of these sessions, and abort their transactions."""
    sessions = call.command[call.name]
    if not isinstance(sessions, list):
        raise DocumentError(f"the field '{call.name}' must be an array", Code.TypeMismatch)
    identities = [session_bytes(session) for session in sessions]
    call.gateway.cursors.delete_of(identities)
    call.gateway.transactions.abort_of(identities)
    return {"ok": 1.0}


async def configure_fail_point(call: Call) -> Reply:
    """Make commands fail, for the tests of drivers."""
    points = call.gateway.fail_points
    if points is None:
        raise DocumentError(f"no such command: '{call.name}'; the gateway needs --test-commands", Code.CommandNotFound)
    points.configure(call.command)
    return {"ok": 1.0}


COMMANDS: Final[dict[str, Command]] = {
    "startSession": Command(start_session),
    "refreshSessions": Command(keep_sessions),
    "endSessions": Command(end_sessions),
    "killSessions": Command(end_sessions),
    "killAllSessions": Command(keep_sessions),
    "killAllSessionsByPattern": Command(keep_sessions),
    "configureFailPoint": Command(configure_fail_point, is_for_admin=True),
}
