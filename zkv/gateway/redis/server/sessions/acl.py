"""The ACL commands. They show and change the users of the cluster."""

import asyncio
from collections.abc import Collection, Sequence
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import AccessPolicy, AnyUser
from zkv.core.access.scram import make_verifier, verifier_of
from zkv.core.client.request import AdminRequest
from zkv.core.client.users import requests
from zkv.errors import InvalidRequest, ZkvError
from zkv.gateway.access.user_changes import await_changed_rules, changing_roles, new_verifier
from zkv.gateway.redis.commands.flags import SECRET
from zkv.gateway.redis.commands.registry import COMMANDS, wrong_arity
from zkv.gateway.redis.commands.required_rights import ANY_USER, MANAGE
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import OK, RedisError, Reply
from zkv.gateway.redis.server import acl_rules
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.net import machine

_BITS: Final = 256
_BITS_MAX: Final = 4_096
_BAD_BITS: Final = (
    f"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to {_BITS_MAX}"
)


def _users(session: Session) -> Sequence[str]:
    access = session.rights.access
    return [user.name for user in access.rules.policy.users] if access.has_users else ["default"]


def _described(session: Session, user: str) -> tuple[list[str], Sequence[str]]:
    """The flags of a user, and its keys, channels and commands."""
    access = session.rights.access
    if not access.has_users:
        return ["on", "nopass"], ("~*", "&*", "+@all")
    return ["on"], acl_rules.described(access.rules, user)


@session_command("acl|users", 2, "List the users of the cluster", right=MANAGE)
async def _acl_users(session: Session, words: Words) -> Reply:
    return [user.encode() for user in _users(session)]


@session_command("acl|list", 2, "Describe the rights that each user has in all databases", right=MANAGE)
async def _acl_list(session: Session, words: Words) -> Reply:
    lines: list[Reply] = []
    for user in _users(session):
        flags, (keys, channels, commands) = _described(session, user)
        lines.append(
            " ".join(filter(None, ["user", user, *flags, keys, channels or "resetchannels", commands])).encode()
        )
    return lines


@session_command("acl|getuser", 3, "Describe the rights that a user has in all databases", right=MANAGE)
async def _acl_getuser(session: Session, words: Words) -> Reply:
    user = words[0].decode("latin-1")
    if user not in _users(session):
        return None
    flags, (keys, channels, commands) = _described(session, user)
    return {
        b"flags": [flag.encode() for flag in flags],
        b"passwords": [],
        b"commands": commands.encode(),
        b"keys": keys.encode(),
        b"channels": channels.encode(),
        b"selectors": [],
    }


@session_command("acl|cat", 2, "List the categories that ACL SETUSER accepts", right=ANY_USER)
async def _acl_cat(session: Session, words: Words) -> Reply:
    return [name.encode() for name in acl_rules.CATEGORIES]


@session_command("acl|genpass", -2, "Make a random password", right=ANY_USER)
async def _acl_genpass(session: Session, words: Words) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("acl|genpass"))
    bits = n.integer(words[0]) if words else _BITS
    if not 0 < bits <= _BITS_MAX:
        raise RedisError(_BAD_BITS)
    return machine.token_bytes(-(-bits // 8)).hex()[: -(-bits // 4)].encode()


@session_command("acl|setuser", -3, "Add or change a user of the cluster", right=MANAGE, flags=SECRET)
async def _acl_setuser(session: Session, words: Words) -> Reply:
    client = _client(session)
    if len(words) > limits.ACL_WORDS_MAX:
        raise RedisError(f"ERR ACL SETUSER has at most {limits.ACL_WORDS_MAX} arguments")
    try:
        async with changing_roles(client):
            await _set_user(session, client, words[0].decode("latin-1"), words[1:])
    except ZkvError as error:
        raise _error_reply(error) from error
    await await_changed_rules(client, session.rights.access)
    return OK


async def _set_user(session: Session, client: AsyncClient, name: str, rules: Words) -> None:
    policy = (await client.access_rules()).policy
    user = find_user(policy, name)
    own = [] if user is None else [role for role in user.roles if grants_of(policy, role)]
    wanted = acl_rules.Permissions() if user is None else acl_rules.Permissions.of_roles(own)
    for rule in rules:
        wanted.apply(rule)
    roles, password = wanted.roles(), wanted.password
    verifier = None if password is None else await new_verifier(password.decode(errors="surrogateescape"))
    if user is None and verifier is not None:
        request = requests.add_user(name, verifier, sorted(roles))
    else:
        request = requests.change_user(name, verifier, sorted(roles))
    grants = _missing_grants(policy, roles - set(own))
    if user is not None and (wanted.added, wanted.removed) != (None, None):
        for change in await asyncio.to_thread(_password_changes, user, wanted):
            await _send(session, client, change)
    await asyncio.gather(*[_send(session, client, one) for one in grants])
    await _send(session, client, request)


def _password_changes(user: AnyUser, wanted: acl_rules.Permissions) -> list[AdminRequest[None]]:
    """Return the requests that add (`>`) and remove (`<`) a password of an existing user.

    Hashing takes several ms, so it runs in a thread. Raises RedisError.
    """
    valid, changes = list(user.verifiers), []
    added = None if wanted.added is None else wanted.added.decode(errors="surrogateescape")
    if added is not None and verifier_of(added, valid) is None:
        changes.append(requests.add_password(user, added))
        valid.append(make_verifier(added, valid[0].salt, valid[0].iterations))
    if wanted.removed is not None:
        removed = verifier_of(wanted.removed.decode(errors="surrogateescape"), valid)
        if removed is None or len(valid) == 1:
            why = "the user has no such password" if removed is None else "a user of zkv has a password"
            raise RedisError(f"ERR Error in ACL SETUSER modifier '<': {why}")
        changes.append(requests.retire_password(user.name, is_new=removed != valid[0]))
    return changes


def _missing_grants(policy: AccessPolicy, roles: Collection[str]) -> list[AdminRequest[None]]:
    """Return the requests that give these ACL roles the grants that they still lack, as on their first use.

    Raises RedisError if `zkv role` has given one of the roles other grants.
    """
    missing: list[AdminRequest[None]] = []
    for role in sorted(roles):
        wanted, present = acl_rules.ROLES[role], set(grants_of(policy, role))
        if present - wanted:
            raise RedisError(f"ERR `zkv role` has given the role {role} other grants")
        absent = sorted(wanted - present, key=lambda one: one.tables)
        missing += [requests.grant(role, one.right, one.tables) for one in absent]
    return missing


@session_command("acl|deluser", -3, "Remove users of the cluster", right=MANAGE)
async def _acl_deluser(session: Session, words: Words) -> Reply:
    client, names, removed = _client(session), {word.decode("latin-1") for word in words}, 0
    try:
        for user in (await client.access_rules()).policy.users:
            if user.name in names:
                await _send(session, client, requests.remove_user(user.name))
                removed += 1
    except ZkvError as error:
        raise _error_reply(error.with_effect("unknown") if removed else error) from error
    await await_changed_rules(client, session.rights.access)
    return removed


def _client(session: Session) -> AsyncClient:
    """Return the client through which users are changed. Raises RedisError while the cluster has no users.

    ACL cannot make an administrator of the cluster. If it added the first user, no user could ever add another.
    """
    if session.rights.login is None or session.info.client is None:
        raise RedisError("ERR only an administrator can change users; add the first one with `zkv user add`")
    return session.info.client


async def _send(session: Session, client: AsyncClient, request: AdminRequest[None]) -> None:
    """Send a change after checking the right again: the client may have lost it during a wait."""
    session.rights.require(COMMANDS["acl|setuser"], session.database)
    await session.rights.caller("acl|setuser").audited(request, client.ask(request))


def _error_reply(error: ZkvError) -> RedisError:
    return RedisError(f"ERR zkv: {error.what}") if isinstance(error, InvalidRequest) else error_reply(error)
