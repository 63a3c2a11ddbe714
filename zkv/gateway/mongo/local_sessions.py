"""Implements `$listLocalSessions`.

A gateway does not register sessions. It lists those that have a running command, a cursor or a transaction.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from bson import Binary
from bson.binary import UUID_SUBTYPE

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.call import Call, Gateway
from zkv.gateway.mongo.command_fields import BOOLEAN, TEXT, Fields, array_of, check_fields, document_of
from zkv.gateway.mongo.owners_and_user_shares import USERS_DATABASE, Owner
from zkv.net import machine

_FIELDS: Final[Fields] = {"allUsers": BOOLEAN, "users": array_of(document_of(user=TEXT, db=TEXT))}


def local_sessions(call: Call, options: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the documents of `$listLocalSessions`: one for each session with work open at this gateway.

    By default they are those of the command's user. Asking for other users needs the right to read the cluster. Raises
    ZkvError.
    """
    check_fields("$listLocalSessions", options, _FIELDS)
    own, is_for_all = _name(call.owner), options.get("allUsers")
    if is_for_all and options.get("users"):
        raise DocumentError("$listLocalSessions may not specify allUsers with users", Code.UnsupportedFormat)
    users = {one.get("user") for one in options.get("users") or ()} or {own}
    if is_for_all or users != {own}:
        call.require_cluster()
    uses = sorted(_uses(call.gateway), key=lambda use: use[2])
    last = {(owner.id, session): (owner, used_s) for owner, session, used_s in uses if session}
    return [
        _described(owner, session, used_s)
        for (_, session), (owner, used_s) in last.items()
        if is_for_all or _name(owner) in users
    ]


def _uses(gateway: Gateway) -> Iterator[tuple[Owner, bytes, float]]:
    """Yield the owner, session id and monotonic time of use of each command, idle cursor and idle transaction."""
    yield from ((call.owner, call.session, call.began_s) for call in gateway.running)
    yield from ((cursor.owner, cursor.session, cursor.used) for _, cursor in gateway.cursors.idle())
    yield from ((one.owner, one.retry.session, one.used) for one in gateway.transactions.idle())


def _name(owner: Owner) -> str:
    return "" if owner.login is None else owner.login.user


def _described(owner: Owner, session: bytes, used_s: float) -> dict[str, Any]:
    used = datetime.fromtimestamp(machine.wall_s() - machine.monotonic_s() + used_s, UTC)
    user = {"user": {"name": f"{_name(owner)}@{USERS_DATABASE}"}} if owner.login is not None else {}
    return {"_id": {"id": Binary(session, UUID_SUBTYPE), "uid": owner.uid}, "lastUse": used, **user}
