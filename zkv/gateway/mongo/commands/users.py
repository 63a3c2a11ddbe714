"""Commands about users and roles. A name has one user in the cluster, and only its own database manages that user."""

from collections.abc import Callable, Set
from typing import Any, Final

from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import CLUSTER, AccessPolicy, AnyUser, Right
from zkv.core.access.scram import Verifier
from zkv.core.client.request import AdminRequest
from zkv.core.client.users import requests
from zkv.core.protocol.addresses import is_loopback
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.store.layout.parallel import at_once
from zkv.gateway.access.user_changes import await_changed_rules, changing_roles, new_verifier
from zkv.gateway.mongo import roles
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ARRAY, BOOLEAN, DOCUMENT, FLAG, TEXT, Fields, array_of
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.commands.logins import MECHANISM
from zkv.gateway.mongo.handlers import command
from zkv.gateway.mongo.owners_and_user_shares import USERS_DATABASE

_USER_EXISTS: Final = 51003
_ALL_DATABASES: Final = {"forAllDBs": True}
_SHOWN: Final[Fields] = dict.fromkeys(("showPrivileges", "showAuthenticationRestrictions"), FLAG)
_USER_FIELDS: Final[Fields] = {
    "pwd": TEXT,
    "digestPassword": BOOLEAN,
    "mechanisms": array_of(TEXT),
    "customData": DOCUMENT,
    **dict.fromkeys(("roles", "authenticationRestrictions"), ARRAY),
}

RolesChange = Callable[[Set[str], Set[str]], Set[str]]  # from the roles of the user and those of the command


@command("createUser", right=Needs.ADMIN_CLUSTER, value=TEXT, fields=_USER_FIELDS)
async def create_user(call: Call) -> Reply:
    """Add a user of the cluster. From the first one on, all gateways require a login."""
    name, policy = call.text(call.name), await _policy(call)
    if call.command.get("pwd") is None or call.command.get("roles") is None:
        raise DocumentError("createUser needs the fields pwd and roles", Code.BadValue)
    if find_user(policy, name) is not None:
        raise DocumentError(
            f'User "{name}" already exists; in zkv, all databases share the names of users', _USER_EXISTS
        )
    given = _given_roles(call, policy) | roles.home_roles(call.database)
    request = requests.add_user(name, await _verifier(call), given)
    await _add_roles(call, policy, given, given)
    return await _change(call, request)


@command("updateUser", right=Needs.ADMIN_CLUSTER, value=TEXT, fields=_USER_FIELDS)
async def update_user(call: Call) -> Reply:
    """Replace the password or the roles of a user."""
    verifier = await _verifier(call) if call.command.get("pwd") is not None else None
    if call.command.get("roles") is not None:
        return await _change_roles(call, lambda _, given: given, verifier)
    _check_options(call)
    if verifier is None:
        raise DocumentError("Must specify at least one field to update in updateUser", Code.BadValue)
    return await _change(call, requests.change_user(_user(call, await _policy(call)).name, verifier))


@command("grantRolesToUser", right=Needs.ADMIN_CLUSTER, value=TEXT, fields={"roles": ARRAY})
async def grant_roles(call: Call) -> Reply:
    """Give a user further roles."""
    return await _change_roles(call, lambda own, given: own | given)


@command("revokeRolesFromUser", right=Needs.ADMIN_CLUSTER, value=TEXT, fields={"roles": ARRAY})
async def revoke_roles(call: Call) -> Reply:
    """Take roles from a user."""
    return await _change_roles(call, lambda own, given: own - given)


@command("dropUser", right=Needs.ADMIN_CLUSTER, value=TEXT)
async def drop_user(call: Call) -> Reply:
    """Remove a user."""
    return await _change(call, requests.remove_user(_user(call, await _policy(call)).name))


async def _policy(call: Call) -> AccessPolicy:
    """Read the current users and roles, for a command that changes them.

    A client without a login is refused, unless it is on the gateway's host and the cluster never had a user.
    """
    policy = (await call.gateway.client.access_rules()).policy
    if call.peer.login is None and (policy.had_users or not is_loopback(call.peer.remote)):
        what = f"{call.name} requires a login; the first user can be added on the gateway's host, or by `zkv user add`"
        raise DocumentError(what, Code.Unauthorized)
    return policy


def _user(call: Call, policy: AccessPolicy) -> AnyUser:
    name = call.text(call.name)
    user = find_user(policy, name)
    if user is None or call.database not in roles.databases_of(user):
        other = "" if user is None else f"; the user of that name belongs to the database {roles.databases_of(user)[0]}"
        raise DocumentError(f"User '{name[:100]}@{call.database}' not found{other}", Code.UserNotFound)
    return user


def _given_roles(call: Call, policy: AccessPolicy) -> Set[str]:
    _check_options(call)
    return {roles.existing(policy, one, call.database) for one in call.array("roles")}


def _check_options(call: Call) -> None:
    call.refuse("customData", "authenticationRestrictions")
    if call.command.get("digestPassword") is False or set(call.command.get("mechanisms") or ()) - {MECHANISM}:
        raise DocumentError(f"the only mechanism is {MECHANISM}, which needs digestPassword: true", Code.BadValue)


async def _verifier(call: Call) -> Verifier:
    return await new_verifier(call.text("pwd"))


async def _change_roles(call: Call, change: RolesChange, verifier: Verifier | None = None) -> Reply:
    _user(call, await _policy(call))
    async with changing_roles(call.gateway.client):
        policy = await _policy(call)
        user = _user(call, policy)
        own = {name for name in user.roles if grants_of(policy, name)}  # a removed role permits nothing
        wanted = change(own, _given_roles(call, policy)) | set(filter(roles.is_home, own))
        await _add_roles(call, policy, wanted, wanted - own)
        return await _change(call, requests.change_user(user.name, verifier, wanted))


async def _add_roles(call: Call, policy: AccessPolicy, wanted: Set[str], added: Set[str]) -> None:
    """Create each of the gateway's own roles in `added` that is used for the first time.

    `wanted` has all roles that the user will have. First `roles.require_no_excess` checks them, and can refuse the
    change.
    """
    roles.require_no_excess(policy, wanted, added)
    for name in sorted(added):
        if (grant := roles.own_grant(name)) is not None and not grants_of(policy, name):
            await _send(call, requests.grant(name, grant.right, grant.tables))


async def _send(call: Call, request: AdminRequest[None]) -> None:
    """Send a change of users or roles. The right is checked again, because it can be revoked during a wait."""
    call.confirm()
    call.caller.require(Right.ADMIN, CLUSTER)
    await call.gateway.client.ask(request)


async def _change(call: Call, request: AdminRequest[None]) -> Reply:
    await _send(call, request)
    await await_changed_rules(call.gateway.client, call.gateway.access)
    return {"ok": 1.0}


@command(
    "usersInfo",
    right=Needs.LOGIN,
    fields={**_SHOWN, "showCredentials": FLAG, "showCustomData": FLAG, "filter": DOCUMENT},
)
async def users_info(call: Call) -> Reply:
    """The named users, or those of the database. Without admin on the cluster, a user sees only itself."""
    call.refuse("showCredentials")
    policy, own = call.gateway.access.rules.policy, call.peer.login.user if call.peer.login is not None else ""
    sees_all, names = call.caller.may(Right.ADMIN, CLUSTER), _asked(call)
    users = [user for user in policy.users if sees_all or user.name == own]
    if call.command[call.name] != _ALL_DATABASES:
        wanted = {roles.named(one, "user", call.database) for one in names or ()}
        wanted |= {(user.name, call.database) for user in users if names is None}
        users = [user for user in users if any((user.name, one) in wanted for one in roles.databases_of(user))]
    found = [_described_user(call, policy, user) for user in users]
    spec = call.document("filter")
    return {"users": await call.run(at_once(lambda: list(filter(compile_filter(spec).matches, found)))), "ok": 1.0}


def _described_user(call: Call, policy: AccessPolicy, user: AnyUser) -> dict[str, Any]:
    own, database = roles.described_roles(user.roles), roles.databases_of(user)[0]
    found: dict[str, Any] = {"_id": f"{database}.{user.name}", "user": user.name, "db": database}
    found |= {"roles": own, "mechanisms": [MECHANISM]}
    if call.command.get("showPrivileges"):
        found |= {"inheritedRoles": own, "inheritedPrivileges": roles.privileges(policy, user.roles)}
    return found


@command("rolesInfo", right=Needs.LOGIN, fields={**_SHOWN, "showBuiltinRoles": FLAG})
async def roles_info(call: Call) -> Reply:
    """The named roles, or those of the database. Without admin on the cluster, a user sees only its own."""
    policy, login, asked = call.gateway.access.rules.policy, call.peer.login, _asked(call)
    if asked is None:
        names = [one.name for one in policy.roles if call.database == USERS_DATABASE and not roles.own_grant(one.name)]
        names += roles.built_in_names(call.database) if call.command.get("showBuiltinRoles") else []
    else:
        names = [roles.name_of(one, call.database) for one in asked]
    if not call.caller.may(Right.ADMIN, CLUSTER):
        user = find_user(policy, login.user) if login is not None else None
        names = [name for name in names if user is not None and name in user.roles]
    known = [name for name in dict.fromkeys(names) if roles.built_in(name) or grants_of(policy, name)]
    return {"roles": [_described_role(call, policy, name) for name in known], "ok": 1.0}


def _described_role(call: Call, policy: AccessPolicy, name: str) -> dict[str, Any]:
    found: dict[str, Any] = {**roles.described(name), "isBuiltin": roles.built_in(name) is not None}
    found |= {"roles": [], "inheritedRoles": []}
    if call.command.get("showPrivileges"):
        found |= dict.fromkeys(("privileges", "inheritedPrivileges"), roles.privileges(policy, [name]))
    return found


def _asked(call: Call) -> list[object] | None:
    """Return the users or roles that the command asks about, or None if it asks about all."""
    given = call.command[call.name]
    if isinstance(given, int | float) or given == _ALL_DATABASES:
        return None
    return given if isinstance(given, list) else [given]
