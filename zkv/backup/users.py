"""Saves the users and roles of a cluster in a backup, and restores them."""

from collections.abc import Iterator
from contextlib import contextmanager
from secrets import token_hex
from typing import Final

import zkv
from zkv.backup.format import ArchivedAccess
from zkv.core.access.changes import changed_user, find_user, grants_of
from zkv.core.access.rules import NO_LIMIT, AccessPolicy, Right
from zkv.core.client.request import AdminRequest
from zkv.core.client.users import requests
from zkv.core.protocol.access_messages import AddPassword
from zkv.errors import AccessDeniedError, InvalidRequest, ZkvError

_ADVICE: Final = "--no-users leaves out users and roles"
_ADVICE_IF_DENIED: Final = f"use --keys admin.keys; {_ADVICE}"


def archived_access(client: zkv.Client) -> ArchivedAccess:
    """Return the users and roles to save. Raises AccessDeniedError if this client may not read their verifiers."""
    try:
        policy = client.access_rules().policy
    except AccessDeniedError as error:
        raise AccessDeniedError(f"users and roles cannot be saved: {error.what}", advice=_ADVICE_IF_DENIED) from error
    except ZkvError as error:
        error.advice = _ADVICE
        raise
    if policy.users and not policy.secret:
        what = "users and roles cannot be saved: only a client with admin.keys can read their password verifiers"
        raise AccessDeniedError(what, advice=_ADVICE_IF_DENIED)
    names = {role.name for role in policy.roles}  # a user keeps the name of a removed role
    users = [changed_user(user, roles=tuple(filter(names.__contains__, user.roles))) for user in policy.users]
    return ArchivedAccess(tuple(users), policy.roles)


def has_users(client: zkv.Client) -> bool:
    """Whether the cluster has users. Raises ZkvError, also if this client has no right to change them."""
    with _advised():
        return client.access_rules().has_users


def require_restorable(client: zkv.Client, access: ArchivedAccess, *, replace: bool) -> None:
    """Raise the ZkvError with which `restore_access` would refuse, as in a cluster without keys. Nothing changes."""
    if _allowed_changes(client, access, replace=replace):
        with _advised():
            client.ask(requests.revoke(token_hex(8), Right.READ, "*")).result()  # there is no such role


def restore_access(client: zkv.Client, access: ArchivedAccess, *, replace: bool) -> None:
    """Create the saved roles and users. Those of the cluster that the backup does not name stay as they are.

    If an existing user or role differs from the saved one, `replace` overwrites it. Without `replace`, this raises
    InvalidRequest and changes nothing.
    """
    for change in _allowed_changes(client, access, replace=replace):
        with _advised():
            _send(client, change, access)


def _allowed_changes(client: zkv.Client, access: ArchivedAccess, *, replace: bool) -> list[AdminRequest[None]]:
    if not access.users and not access.roles:
        return []
    with _advised():
        present = client.access_rules().policy
        if replace or not (differing := list(_differing(present, access))):
            return list(_changes(present, access))
    what = f"the cluster has other users or roles with names of the backup: {', '.join(differing)}"
    raise InvalidRequest(what, advice=f"--replace overwrites them, {_ADVICE}")


@contextmanager
def _advised() -> Iterator[None]:
    try:
        yield
    except ZkvError as error:
        error.advice = _ADVICE
        raise


def mirror_access(client: zkv.Client, access: ArchivedAccess) -> None:
    """Make the users and roles equal to the saved ones. Unlike a restore, this removes all others. Raises ZkvError."""
    restore_access(client, access, replace=True)
    present = client.access_rules().policy
    for name in sorted({user.name for user in present.users} - {user.name for user in access.users}):
        client.ask(requests.remove_user(name)).result()
    saved = {role.name for role in access.roles}
    for role in [role for role in present.roles if role.name not in saved]:
        for grant in role.grants:
            client.ask(requests.revoke(role.name, grant.right, grant.tables)).result()


def _send(client: zkv.Client, change: AdminRequest[None], access: ArchivedAccess) -> None:
    """Send one change. A second password that was retired after the backup is accepted once it has been set alone.

    That is not the usual way, because it ends a login with the first password, which may be that of `client`.
    """
    try:
        client.ask(change).result()
    except InvalidRequest:
        added = change.command
        if not isinstance(added, AddPassword):
            raise
        for verifier in next(user.verifiers[::-1] for user in access.users if user.name == added.name):
            client.ask(requests.change_user(added.name, verifier)).result()
        client.ask(AdminRequest(added)).result()


def _differing(present: AccessPolicy, access: ArchivedAccess) -> Iterator[str]:
    yield from (f"role {role.name}" for role in access.roles if grants_of(present, role.name) not in ((), role.grants))
    yield from (f"user {user.name}" for user in access.users if find_user(present, user.name) not in (None, user))


def _changes(present: AccessPolicy, access: ArchivedAccess) -> Iterator[AdminRequest[None]]:
    for role in access.roles:
        grants = grants_of(present, role.name)
        yield from (requests.restore_grant(role.name, one) for one in role.grants if one not in grants)
        yield from (requests.revoke(role.name, one.right, one.tables) for one in grants if one not in role.grants)
    for user in access.users:
        known = find_user(present, user.name)
        if known != user:
            yield from requests.restore_user(user, is_new=known is None)
        if user.rate != (NO_LIMIT if known is None else known.rate):
            yield requests.limit_user(user.name, user.rate.requests_per_s, user.rate.bytes_per_s)
