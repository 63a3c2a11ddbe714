"""Users, their roles, and the tables that each role may read, write and administer.

The coordinators replicate an AccessPolicy. Coordinators, nodes and gateways decide with AccessRules. Both are pure.
"""

import hmac
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.access.scram import Verifier
from zkv.core.formats import apps
from zkv.core.message import Message
from zkv.core.staged_names import final_name

CLUSTER: Final = ""  # in place of a table: the nodes, users and settings of the cluster. Only the pattern * covers it.
ALL_TABLES: Final = "*"
TENANT_PATTERNS: Final = "tenant."  # begins the pattern of a right on one tenant: see `tenant_rights`
REDIS_FUNCTIONS: Final = "redis-16"  # its functions run with the rights of their callers
RATE_MAX: Final = 2**53

# Stored names and patterns can end with a line end; see `require_one_line`.
_NAME: Final = Meta(min_length=1, max_length=limits.USER_NAME_CHARACTERS_MAX, pattern=r"\A[A-Za-z0-9_.@\-]+\n?\Z")
_END_BYTES: Final = 8
_PROOF_BYTES: Final = 32
_CACHED_MAX: Final = 10_000  # the most decisions of `permits` that are cached
_CACHED_CHARACTERS_MAX: Final = 256  # longer table names are not cached: a client can send a name of any length

PerSecond = Annotated[int, Meta(ge=0, le=RATE_MAX)]
UserName = Annotated[str, _NAME]
RoleName = Annotated[str, _NAME]
TablePattern = Annotated[str, Meta(min_length=1, max_length=256, pattern=r"\A[A-Za-z0-9_.*\-]+\n?\Z")]


class Right(StrEnum):
    """What a role may do with a table. Each right includes those before it."""

    READ = "read"
    WRITE = "write"  # includes READ, because a conditional write reveals what the row contains
    ADMIN = "admin"  # create, drop and split the table; with the pattern *, also manage the cluster and its users


_RANKS: Final = {right: rank for rank, right in enumerate(Right)}


class Grant(Message, frozen=True, gc=False):
    """A right on all tables whose name matches `tables`. In it, * stands for any text."""

    right: Right
    tables: TablePattern

    def gives(self, right: Right, table: str) -> bool:
        """Whether it gives this right on the table. No pattern permits writes of REDIS_FUNCTIONS, except admin on *."""
        if table == REDIS_FUNCTIONS and right is not Right.READ and self.tables != table:
            return self.right is Right.ADMIN and self.tables == ALL_TABLES
        return _RANKS[self.right] >= _RANKS[right] and fnmatchcase(table, self.tables)


class Role(Message, frozen=True, gc=False):
    """A named set of grants."""

    name: RoleName
    grants: tuple[Grant, ...]


class TwoPasswords(Message, frozen=True, gc=False, array_like=False):
    """The verifiers of a user during a change of its password.

    Both have the same salt and iterations, because SCRAM sends these before it knows the client's password.
    It is encoded as a map, so that a decoder can tell it from a single Verifier, which is an array.
    """

    old: Verifier
    new: Verifier


class Rate(Message, frozen=True, gc=False):
    """The most that a user may send to each node and each gateway process. 0: no limit."""

    requests_per_s: PerSecond = 0
    bytes_per_s: PerSecond = 0


NO_LIMIT: Final = Rate()


class User(Message, frozen=True, gc=False):
    """A user. The verifier proves the password and does not contain it."""

    name: UserName
    roles: tuple[RoleName, ...]
    verifier: Verifier | TwoPasswords

    @property
    def verifiers(self) -> tuple[Verifier, ...]:
        """The verifiers of the user's valid passwords, the newest last."""
        held = self.verifier
        return (held.old, held.new) if isinstance(held, TwoPasswords) else (held,)

    @property
    def rate(self) -> Rate:
        """Such a user has no rate limit."""
        return NO_LIMIT


@dataclass(frozen=True)
class LimitedUser:
    """A user with a rate limit.

    It is encoded as a map, so that a decoder can tell it from a user without a limit, which is an array.
    """

    name: UserName
    roles: tuple[RoleName, ...]
    verifier: Verifier | TwoPasswords
    rate: Rate

    @property
    def verifiers(self) -> tuple[Verifier, ...]:
        """The verifiers of the user's valid passwords, the newest last."""
        return User(self.name, self.roles, self.verifier).verifiers


AnyUser = User | LimitedUser


class AccessPolicy(Message, frozen=True, gc=False):
    """All users and roles. `version` grows with each change. `secret` signs tokens; b"": this copy has no secrets.

    `had_users`: there is or was a user.
    """

    version: int = 0
    secret: bytes = b""
    users: tuple[AnyUser, ...] = ()
    roles: tuple[Role, ...] = ()
    had_users: bool = False

    def __repr__(self) -> str:
        return f"AccessPolicy(version={self.version})"  # the secret must not get into logs


class AccessRules:
    """The decisions that follow from one policy.

    Until there is a user, `has_users` is False, and gateways serve every client. `permits` is always False then.
    `wall_s` returns the seconds since 1970. None: no token with a TTL is valid.
    """

    def __init__(self, policy: AccessPolicy = AccessPolicy()) -> None:  # noqa: B008 - it is immutable
        self.policy = policy
        self.wall_s: Callable[[], float] | None = None
        self.rates = {user.name: user.rate for user in policy.users if isinstance(user, LimitedUser)}
        self._users = {user.name: user for user in policy.users}
        self._roles = {role.name: role.grants for role in policy.roles}
        self._tokens = {self.token(name, one): (name, one) for name in self._users for one in self.verifiers(name)}
        self._decisions: dict[tuple[str, Right, str], bool] = {}
        self._on_some_database: dict[tuple[str, Right], bool] = {}
        self._tenant_patterns: dict[str, frozenset[str]] = {}

    @property
    def version(self) -> int:
        """The version of the policy."""
        return self.policy.version

    @property
    def has_users(self) -> bool:
        """Whether the cluster has or ever had a user, so that clients must log in."""
        return self.policy.had_users

    def permits(self, user: str, right: Right, table: str) -> bool:
        """Whether the user has this right, or a higher one, on the table. An unknown user has none.

        To ask for a right on the cluster itself, pass CLUSTER as `table`.
        """
        asked = (user, right, table)
        decision = self._decisions.get(asked)
        if decision is None:
            if len(self._decisions) >= _CACHED_MAX:
                self._decisions.clear()
            decision = self._decide(user, right, table)
            if len(table) <= _CACHED_CHARACTERS_MAX:
                self._decisions[asked] = decision
        return decision

    def permits_database(self, user: str, right: Right, database: str) -> bool:
        """Whether one grant gives the right on all collections of the database, and so on the app of that name."""
        name = apps.right_name(database)  # only a final * of a pattern matches this *
        return self.permits(user, right, name) or self.permits(user, right, apps.TABLE)

    def permits_some_database(self, user: str, right: Right) -> bool:
        """Whether `permits_database` holds for any name."""
        if (user, right) not in self._on_some_database:
            # If a pattern matches any database, it matches one of its own parts between dots.
            names = [name for grant in self._grants(user) for name in grant.tables.replace("*", "x").split(".") if name]
            self._on_some_database[user, right] = any(self.permits_database(user, right, name) for name in names)
        return self._on_some_database[user, right]

    def tenant_patterns(self, user: str) -> frozenset[str]:
        """The patterns of the user's grants that can name a tenant."""
        if user not in self._tenant_patterns:
            patterns = [grant.tables for grant in self._grants(user) if grant.right is Right.READ]
            self._tenant_patterns[user] = frozenset([one for one in patterns if one.startswith(TENANT_PATTERNS)])
        return self._tenant_patterns[user]

    def verifier(self, user: str) -> Verifier | None:
        """The verifier of the user's newest password; None: there is no such user, or this copy has no secrets."""
        return next(reversed(self.verifiers(user)), None)

    def verifiers(self, user: str) -> tuple[Verifier, ...]:
        """The verifiers of the user's passwords, the newest last.

        The result is empty if there is no such user, or if this copy of the policy has no secrets.
        """
        found = self._users.get(user) if self.policy.secret else None
        return found.verifiers if found is not None else ()

    def token(self, user: str, verifier: Verifier | None = None) -> bytes:
        """The token of an existing user. It proves a login, until its password ends or the user is removed.

        `verifier` selects the password; None selects the newest.
        """
        proof = (verifier or self._users[user].verifiers[-1]).stored_key
        return hmac.digest(self.policy.secret, user.encode() + b"\0" + proof, "sha256")

    def token_until(self, user: str, end_s: int, verifier: Verifier | None = None) -> bytes:
        """Return a token of an existing user that expires at `end_s`, for gateways.

        It also becomes invalid whenever the user's `token` does.
        """
        signed = end_s.to_bytes(_END_BYTES, "big") + user.encode()
        return signed + hmac.digest(self.token(user, verifier), signed, "sha256")

    def login_of(self, token: bytes) -> tuple[str, Verifier] | None:
        """Return the token's user and the verifier of its password, or None if the token is invalid or has expired."""
        return self._tokens.get(token) or self._login_until(token)

    def user_of(self, token: bytes) -> str:
        """Return the name of the token's user, or "" if the token is invalid or has expired."""
        found = self._tokens.get(token) or self._login_until(token)
        return found[0] if found is not None else ""

    def expiry_of(self, token: bytes) -> int:
        """When a valid token expires, in seconds since 1970; 0: it does not."""
        return 0 if token in self._tokens else int.from_bytes(token[:_END_BYTES], "big")

    def is_before(self, end_s: int) -> bool:
        """Whether the clock `self.wall_s` is before `end_s`, in seconds since 1970. False if no clock is set."""
        return self.wall_s is not None and self.wall_s() < end_s

    def _login_until(self, token: bytes) -> tuple[str, Verifier] | None:
        user = token[_END_BYTES:-_PROOF_BYTES].decode(errors="replace")
        end_s = int.from_bytes(token[:_END_BYTES], "big")
        for verifier in self.verifiers(user):
            if hmac.compare_digest(token, self.token_until(user, end_s, verifier)) and self.is_before(end_s):
                return user, verifier
        return None

    def _grants(self, user: str) -> list[Grant]:
        found = self._users.get(user)
        return [] if found is None else [grant for role in found.roles for grant in self._roles.get(role, ())]

    def _decide(self, user: str, right: Right, table: str) -> bool:
        grants, name = self._grants(user), final_name(table)
        return any(grant.gives(right, name) for grant in grants)
