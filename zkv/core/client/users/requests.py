"""Constructors of requests that change users, roles and grants."""

from collections.abc import Iterable

import msgspec

from zkv import limits
from zkv.core.access.rules import RATE_MAX, AnyUser, Grant, Right
from zkv.core.access.scram import Verifier, make_verifier
from zkv.core.client.admin import require_one_line
from zkv.core.client.request import AdminRequest
from zkv.core.message import Message
from zkv.core.protocol.access_messages import AddPassword, ChangeGrant, LimitUser, PutUser, RemoveUser, RetirePassword
from zkv.errors import InvalidRequest


def add_user(name: str, verifier: Verifier, roles: Iterable[str] = ()) -> AdminRequest[None]:
    """Add a user. `verifier` comes from `make_verifier`, so the password itself never leaves the client."""
    require_one_line(name)
    return AdminRequest(_valid(PutUser(0, name, verifier, tuple(roles), True)))


def change_user(name: str, verifier: Verifier | None = None, roles: Iterable[str] | None = None) -> AdminRequest[None]:
    """Change the password or the roles of a user; None: unchanged."""
    return AdminRequest(_valid(PutUser(0, name, verifier, None if roles is None else tuple(roles), False)))


def add_password(user: AnyUser, password: str) -> AdminRequest[None]:
    """Return the request that gives a user a second password, until `retire_password`. Raises InvalidRequest.

    Hashing the password takes several milliseconds.
    """
    present = user.verifiers[0]
    return AdminRequest(AddPassword(0, user.name, make_verifier(password, present.salt, present.iterations)))


def retire_password(name: str, *, is_new: bool = False) -> AdminRequest[None]:
    """If the user has two passwords, remove the old one, or with `is_new` the new one."""
    return AdminRequest(_valid(RetirePassword(0, name, is_new)))


def limit_user(name: str, requests_per_s: int | None = None, bytes_per_s: int | None = None) -> AdminRequest[None]:
    """Limit the rate of a user at each node and gateway process. 0: no limit; None: unchanged."""
    if not all(0 <= (one or 0) <= RATE_MAX for one in (requests_per_s, bytes_per_s)):
        raise InvalidRequest(f"a rate limit is a number from 0 to {RATE_MAX}")
    return AdminRequest(_valid(LimitUser(0, name, requests_per_s, bytes_per_s)))


def remove_user(name: str) -> AdminRequest[None]:
    """Remove a user."""
    return AdminRequest(_valid(RemoveUser(0, name)))


def grant(role: str, right: Right, tables: str) -> AdminRequest[None]:
    """Give a role a right on all tables that match a pattern. The role is created if it is missing."""
    require_one_line(role, tables)
    return AdminRequest(_valid(ChangeGrant(0, role, right, tables, True)))


def revoke(role: str, right: Right, tables: str) -> AdminRequest[None]:
    """Remove a grant from a role."""
    return AdminRequest(_valid(ChangeGrant(0, role, right, tables, False)))


def restore_user(user: AnyUser, *, is_new: bool) -> list[AdminRequest[None]]:
    """Return the requests that add or replace a user from a backup. Send them in their order."""
    first, *second = user.verifiers
    put: AdminRequest[None] = AdminRequest(PutUser(0, user.name, first, user.roles, is_new))
    return [put, *[AdminRequest(AddPassword(0, user.name, one)) for one in second]]


def restore_grant(role: str, stored: Grant) -> AdminRequest[None]:
    """Add a grant of a backup."""
    return AdminRequest(ChangeGrant(0, role, stored.right, stored.tables, True))


def _valid[M: Message](message: M) -> M:
    """Check the names as the coordinator does, which would drop an invalid message. Raises InvalidRequest."""
    try:
        return msgspec.msgpack.decode(msgspec.msgpack.encode(message), type=type(message))
    except ValueError as error:
        most = limits.USER_NAME_CHARACTERS_MAX
        raise InvalidRequest(
            f"the name of a user or role has 1 to {most} letters, digits, _ . @ or -, and a pattern also *"
        ) from error
