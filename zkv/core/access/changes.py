"""Changes of an access policy, as pure functions. Each returns the new policy, with the same version."""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from zkv import limits
from zkv.core.access.rules import NO_LIMIT, AccessPolicy, AnyUser, Grant, LimitedUser, Rate, Role, TwoPasswords, User
from zkv.core.access.scram import Verifier


def find_user(policy: AccessPolicy, name: str) -> AnyUser | None:
    """Return the user of that name, or None."""
    return next((user for user in policy.users if user.name == name), None)


def grants_of(policy: AccessPolicy, role: str) -> tuple[Grant, ...]:
    """Return the grants of a role. (): there is no such role."""
    return next((one.grants for one in policy.roles if one.name == role), ())


def changed_user(
    user: AnyUser,
    *,
    roles: tuple[str, ...] | None = None,
    verifier: Verifier | TwoPasswords | None = None,
    rate: Rate | None = None,
) -> AnyUser:
    """Return the user with these fields. None: unchanged."""
    fields = (user.name, user.roles if roles is None else roles, verifier or user.verifier)
    rate = rate or user.rate
    return User(*fields) if rate == NO_LIMIT else LimitedUser(*fields, rate)


def put_user(policy: AccessPolicy, user: AnyUser) -> AccessPolicy:
    """Add or replace a user."""
    return replace(policy, users=_sorted_users([*_others(policy, user.name), user]))


def remove_user(policy: AccessPolicy, name: str) -> AccessPolicy:
    """Return the policy without this user. An unknown name changes nothing."""
    return replace(policy, users=_sorted_users(_others(policy, name)))


def put_grant(policy: AccessPolicy, role: str, grant: Grant) -> AccessPolicy:
    """Add a grant to a role, which is created if it is missing."""
    return _with_grants(policy, role, dict.fromkeys([*grants_of(policy, role), grant]))


def remove_grant(policy: AccessPolicy, role: str, grant: Grant) -> AccessPolicy:
    """Remove a grant from a role. A role without grants is removed; its users keep its name."""
    return _with_grants(policy, role, [one for one in grants_of(policy, role) if one != grant])


def without_secrets(policy: AccessPolicy) -> AccessPolicy:
    """Return the policy without the keys that could prove a login.

    The salts stay, because they are public: each client gets its salt at the start of a login.
    """
    return replace(policy, secret=b"", users=tuple(map(_without_keys, policy.users)))


def without_rates(policy: AccessPolicy) -> AccessPolicy:
    """Return the policy without the rate limits. A node's stored copy can lack them."""
    return replace(policy, users=tuple([changed_user(user, rate=NO_LIMIT) for user in policy.users]))


def excess(policy: AccessPolicy) -> str:
    """Return why the policy is too large, or ""."""
    size, most = len(msgspec.msgpack.encode(policy)), limits.ACCESS_POLICY_BYTES_MAX
    return f"the users and roles would take {size} bytes: at most {most} are allowed" if size > most else ""


def _without_keys(user: AnyUser) -> AnyUser:
    first = user.verifiers[0]
    public = Verifier(first.salt, first.iterations, b"", b"")
    return changed_user(user, verifier=TwoPasswords(public, public) if len(user.verifiers) > 1 else public)


def _others(policy: AccessPolicy, name: str) -> list[AnyUser]:
    return [user for user in policy.users if user.name != name]


def _sorted_users(users: Iterable[AnyUser]) -> tuple[AnyUser, ...]:
    return tuple(sorted(users, key=lambda user: user.name))


def _with_grants(policy: AccessPolicy, name: str, grants: Iterable[Grant]) -> AccessPolicy:
    changed = Role(name, tuple(sorted(grants, key=lambda grant: (grant.tables, grant.right))))
    roles = [role for role in policy.roles if role.name != name] + ([changed] if changed.grants else [])
    return replace(policy, roles=tuple(sorted(roles, key=lambda role: role.name)))
