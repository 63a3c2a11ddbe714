"""Translates the rules of ACL SETUSER to roles of zkv. A rule is refused if the nearest right would permit more."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Final

from zkv.core.access.rules import AccessRules, Grant, Right
from zkv.gateway.redis.model.tables import CHANNELS_TABLE, DATABASES, TABLES
from zkv.gateway.redis.protocol.replies import RedisError

_READ, _WRITE, _ALL, _CHANNELS = "read@acl.redis", "write@acl.redis", "all@acl.redis", "channels@acl.redis"
ROLES: Final = {
    _READ: {Grant(Right.READ, table) for table in TABLES[:DATABASES]},
    _WRITE: {Grant(Right.WRITE, table) for table in TABLES[:DATABASES]},
    _ALL: {Grant(Right.ADMIN, table) for table in TABLES},
    _CHANNELS: {Grant(Right.WRITE, CHANNELS_TABLE)},
}
# Each user has these categories: they reach only what its other rights permit.
_OF_EACH_USER: Final = ("connection", "transaction", "scripting")
CATEGORIES: Final = ("read", "write", "pubsub", *_OF_EACH_USER)
_OTHER_SPELLINGS: Final = {"allkeys": "~*", "%rw~*": "~*", "allchannels": "&*", "allcommands": "+@all"}
_SUPPORTED: Final = f"zkv has on, >PASSWORD, <PASSWORD, ~*, &*, the resets, and +@all or +@{', +@'.join(CATEGORIES)}"


@dataclass(slots=True)
class Permissions:
    """A user of zkv, as far as the rules of ACL SETUSER can describe it.

    `password` is None to keep the user's passwords, and empty if there is none. `added` and `removed` are changes to
    the passwords that are kept. `other_roles` has the roles that `zkv role` has defined.
    """

    is_on: bool = False
    password: bytes | None = b""
    has_keys: bool = False
    has_channels: bool = False
    categories: set[str] = field(default_factory=set)
    other_roles: Collection[str] = ()
    added: bytes | None = None
    removed: bytes | None = None

    @classmethod
    def of_roles(cls, roles: Collection[str]) -> "Permissions":
        """Return the permissions of an existing user with these roles."""
        implied = {_READ: ["read"], _WRITE: ["read", "write"], _ALL: ["all"], _CHANNELS: ["pubsub"]}
        categories = {one for role in roles for one in implied.get(role, ())}
        others = [role for role in roles if role not in ROLES]
        return cls(True, None, bool(categories - {"pubsub"}), _CHANNELS in roles, categories, others)

    def apply(self, word: bytes) -> None:
        """Change these permissions by one rule of ACL SETUSER, such as `on` or `+@read`.

        Raises RedisError for a rule that zkv cannot honour. Its text never shows a password.
        """
        rule = word[:64].decode("latin-1").lower()
        rule = _OTHER_SPELLINGS.get(rule, rule)
        if rule.startswith((">", "<")):
            self._apply_password(rule[0], word[1:])
        elif rule in ("on", "off"):
            self.is_on = rule == "on"
        elif rule == "resetpass":
            self.password, self.added, self.removed = b"", None, None
        elif rule == "reset":
            self.added = self.removed = None
            self.is_on, self.password, self.has_keys, self.has_channels = False, b"", False, False
            self.categories, self.other_roles = set(), ()
        elif self.other_roles:
            raise _refused("", "the user has roles of `zkv role`; change them there, or begin with reset")
        else:
            self._apply_right(rule)

    def _apply_password(self, sign: str, password: bytes) -> None:
        if sign == ">" and self.password == b"":
            self.password = password
        elif sign == ">" and self.password is None and self.added is None and self.removed is None:
            self.added = password
        elif sign == "<" and self.password is None and self.removed is None:
            self.removed = password
        else:
            raise _refused(sign, "a command sets one password, or adds one to a user and then removes one")

    def _apply_right(self, rule: str) -> None:
        if rule in ("~*", "resetkeys"):
            self.has_keys = rule == "~*"
        elif rule in ("&*", "resetchannels"):
            self.has_channels = rule == "&*"
        elif rule in ("-@all", "nocommands"):
            self.categories = set()
        elif rule.startswith("+@") and rule[2:] in ("all", *CATEGORIES):
            self.categories.add(rule[2:])
        else:
            raise _refused(rule if rule.startswith(("+", "-", "~", "%", "&")) or rule == "nopass" else "", _SUPPORTED)

    def roles(self) -> set[str]:
        """Return the roles of zkv that give these permissions. Raises RedisError if zkv cannot have such a user."""
        categories = self.categories
        if not self.is_on or self.password == b"":
            raise _refused("", "a user of zkv is on and has a password; ACL DELUSER removes it")
        if "write" in categories and categories.isdisjoint(("read", "all")):
            raise _refused("+@write", "in zkv, it permits reads, too: a user can have it only together with +@read")
        role = _ALL if "all" in categories else _WRITE if "write" in categories else _READ
        roles = {role} if self.has_keys and not categories.isdisjoint(("all", "read")) else set()
        if self.has_channels and not categories.isdisjoint(("all", "pubsub")):
            roles.add(_CHANNELS)
        return roles | set(self.other_roles)


def _refused(rule: str, why: str) -> RedisError:
    return RedisError(f"ERR Error in ACL SETUSER modifier '{rule}': {why}")


def described(rules: AccessRules, user: str) -> Sequence[str]:
    """Return the keys, channels and commands that a user has in all databases, in the notation of ACL rules."""
    held = {role for role, grants in ROLES.items() if all(rules.permits(user, one.right, one.tables) for one in grants)}
    names = [name for name, role in (("read", _READ), ("write", _WRITE), ("pubsub", _CHANNELS)) if role in held]
    commands = "+@all" if _ALL in held else " +@".join(["-@all", *names, *_OF_EACH_USER])
    return "~*" * (_READ in held), "&*" * (_CHANNELS in held), commands
