"""Requests to change users, roles and grants."""

from collections.abc import Callable
from hashlib import sha256
from typing import Final

import msgspec

from zkv.core.access.changes import (
    changed_user,
    excess,
    find_user,
    grants_of,
    put_grant,
    put_user,
    remove_grant,
    remove_user,
)
from zkv.core.access.rules import AccessPolicy, AnyUser, Grant, Rate, Right, TwoPasswords, User
from zkv.core.access.scram import Verifier
from zkv.core.access.tenant_rights import tenant_grant_in
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.access_messages import (
    AddPassword,
    ChangeGrant,
    LimitUser,
    PolicyChange,
    PutUser,
    RemoveUser,
    RetirePassword,
)
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.new_forms import FINISH_ADVICE, TENANT_RIGHTS
from zkv.core.raft.ready import Rng
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN

WAIT_MS: Final = 10_000  # then the reply is Timeout
PUBLISH_MS: Final = 1_000
_SECRET_BYTES: Final = 32
_OTHER: Final = "choose another one, or set it by `zkv user passwd` without --keep-old"
NO_KEYS: Final = (
    "this cluster accepts clients without keys, so it cannot tell clients from nodes: first move it to keys "
    "(docs/operate/security.md#secure-a-running-cluster)"
)


class UserRequests(PendingRequests[PolicyChange]):
    """Pending changes of the access policy. `has_keys`: all connections of this cluster have proved a key.

    The reply to a change follows when all connected nodes have adopted it, or after PUBLISH_MS.
    """

    limit = 100
    kind = "changes of users"

    def __init__(self, state: CoordinatorState, rng: Rng) -> None:
        super().__init__(state)
        self.has_keys = False
        self.is_published: Callable[[int], bool] = lambda version: True
        self._rng = rng

    def apply_to(self, changeset: Changeset) -> None:
        """Write the valid pending changes of users, passwords and grants into the changeset's access policy.

        The first change also gives the policy its random secret.
        """
        for pending in self._pending.values():
            policy = changeset.access
            if self._reject_reason(policy, pending.request, changeset.is_retired):
                continue
            changed = changed_policy(policy, pending.request)
            if changed != policy and not excess(changed):
                secret = policy.secret or self._rng.randrange(0, 256**_SECRET_BYTES).to_bytes(_SECRET_BYTES, "big")
                had_users = policy.had_users or bool(changed.users)
                changeset.put_access(msgspec.structs.replace(changed, secret=secret, had_users=had_users))
                _record_retired(changeset, policy, pending.request)

    def _result(self, pending: PendingRequest[PolicyChange], now_ms: int) -> AdminReply | None:
        request, policy, waited_ms = pending.request, self._state.access, now_ms - pending.since_ms
        reason = self._reject_reason(policy, request, self._state.retired.__contains__)
        if not reason:
            changed = changed_policy(policy, request)
            if changed == policy:
                is_done = self.is_published(policy.version) or waited_ms >= PUBLISH_MS
                return AdminOk(request.id, self._state.map.version) if is_done else None
            reason = excess(changed)
        if reason:
            return AdminError(request.id, "InvalidRequest", reason, EFFECT_NONE)
        if waited_ms >= WAIT_MS:
            return AdminError(request.id, "Timeout", "the change is not committed yet", EFFECT_UNKNOWN)
        return None

    def _reject_reason(self, policy: AccessPolicy, request: PolicyChange, is_retired: Callable[[bytes], bool]) -> str:
        """Why the request is impossible, or ""."""
        if not self.has_keys:
            return NO_KEYS
        if isinstance(request, AddPassword) and is_retired(_digest(request.name, request.verifier)):
            return f"user {request.name} has retired this password, and its old tokens would be valid again: {_OTHER}"
        if isinstance(request, AddPassword | RetirePassword):
            return _password_reject_reason(find_user(policy, request.name), request)
        if isinstance(request, LimitUser):
            return "" if find_user(policy, request.name) else f"there is no user {request.name}"
        if isinstance(request, ChangeGrant):
            return _grant_reject_reason(request, self._state.map.finished)
        if not isinstance(request, PutUser):
            return ""
        user = find_user(policy, request.name)
        if request.is_new and user is not None and user.verifier != request.verifier:
            return f"user {request.name} exists: use `zkv user passwd`"
        if user is None and not request.is_new:
            return f"there is no user {request.name}"
        missing = [role for role in request.roles or () if not grants_of(policy, role)]
        if missing:
            return f"there is no role {missing[0]}: create it with `zkv role grant {missing[0]} read TABLE`"
        return ""


def _digest(user: str, verifier: Verifier) -> bytes:
    """Identify all that a token depends on. A second password keeps the salt, so a retired one would repeat it."""
    return sha256(user.encode() + b"\0" + verifier.stored_key).digest()[:16]


def _record_retired(changeset: Changeset, before: AccessPolicy, request: PolicyChange) -> None:
    """Record the password that this applied request has retired, or that it has restored from a backup."""
    if isinstance(request, RetirePassword) and (user := find_user(before, request.name)):
        changeset.put_retired(_digest(user.name, user.verifiers[-1 if request.is_new else 0]), True)
    elif isinstance(request, PutUser) and request.verifier:
        changeset.put_retired(_digest(request.name, request.verifier), False)


def _with_limit(user: AnyUser, request: LimitUser) -> AnyUser:
    requests = user.rate.requests_per_s if request.requests_per_s is None else request.requests_per_s
    size = user.rate.bytes_per_s if request.bytes_per_s is None else request.bytes_per_s
    return changed_user(user, rate=Rate(requests, size))


def _grant_reject_reason(request: ChangeGrant, finished: int) -> str:
    if not request.is_granted or tenant_grant_in(request.tables) is None:
        return ""
    if request.right is not Right.READ:
        return "a right on one tenant can only be `read`"
    return (
        "" if TENANT_RIGHTS.is_allowed(finished) else f"{TENANT_RIGHTS.text} need a finished upgrade: {FINISH_ADVICE}"
    )


def _password_reject_reason(user: AnyUser | None, request: AddPassword | RetirePassword) -> str:
    if user is None:
        return f"there is no user {request.name}"
    if isinstance(request, RetirePassword) or request.verifier == user.verifiers[-1]:
        return ""
    if len(user.verifiers) > 1:
        return f"user {user.name} has two passwords: end one with `zkv user retire`"
    present, added = user.verifiers[0], request.verifier
    if (added.salt, added.iterations) != (present.salt, present.iterations):
        return f"the password of user {user.name} has changed meanwhile: try again"
    return ""


def _with_passwords(user: AnyUser, request: AddPassword | RetirePassword) -> AnyUser:
    if isinstance(request, RetirePassword):
        return changed_user(user, verifier=user.verifiers[0 if request.is_new else -1])
    if request.verifier in user.verifiers:
        return user
    return changed_user(user, verifier=TwoPasswords(user.verifiers[0], request.verifier))


def changed_policy(policy: AccessPolicy, request: PolicyChange) -> AccessPolicy:
    """Return the policy with the request applied. The caller has checked that the request is valid."""
    match request:
        case PutUser():
            user = find_user(policy, request.name)
            verifier = request.verifier or (user.verifier if user is not None else None)
            if verifier is None:
                return policy
            roles = request.roles if request.roles is not None else user.roles if user is not None else ()
            user = user or User(request.name, (), verifier)
            return put_user(policy, changed_user(user, roles=tuple(sorted(set(roles))), verifier=verifier))
        case LimitUser():
            user = find_user(policy, request.name)
            return policy if user is None else put_user(policy, _with_limit(user, request))
        case AddPassword() | RetirePassword():
            user = find_user(policy, request.name)
            return policy if user is None else put_user(policy, _with_passwords(user, request))
        case RemoveUser():
            return remove_user(policy, request.name)
        case ChangeGrant():
            grant = Grant(request.right, request.tables)
            change = put_grant if request.is_granted else remove_grant
            return change(policy, request.role, grant)
