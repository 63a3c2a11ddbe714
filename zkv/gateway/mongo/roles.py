"""Maps MongoDB's built-in roles to roles of zkv.

The role `read` of the database `shop` becomes the zkv role `read@shop`. Other roles of zkv appear in the database
`admin`. A role is refused if the nearest right of zkv would permit more reads or writes than MongoDB does.

A user that `createUser` has added in `shop` also gets the role `user-of@shop`, which only records that database.
"""

import re
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import ALL_TABLES, AccessPolicy, AnyUser, Grant, Right
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.keys import TABLE
from zkv.errors import AccessDeniedError
from zkv.gateway.access.caller import Caller
from zkv.gateway.mongo.owners_and_user_shares import USERS_DATABASE
from zkv.limits import USER_NAME_CHARACTERS_MAX

_OF_DATABASE: Final = {"read": Right.READ, "readWrite": Right.WRITE, "dbAdmin": Right.ADMIN, "dbOwner": Right.ADMIN}
_OF_ADMIN: Final = {
    "readAnyDatabase": Grant(Right.READ, f"{TABLE}.*"),
    "readWriteAnyDatabase": Grant(Right.WRITE, f"{TABLE}.*"),
    "dbAdminAnyDatabase": Grant(Right.ADMIN, f"{TABLE}.*"),
    "root": Grant(Right.ADMIN, ALL_TABLES),
}
# The right admin includes writes. So a user can have one of these roles only beside one that permits them.
_WITHOUT_WRITES: Final = ("dbAdmin", "dbAdminAnyDatabase")
_WITHOUT_VALIDATORS: Final = ("readWrite", "readWriteAnyDatabase")
_HOME: Final = "user-of@"
_NO_RIGHT: Final = Grant(Right.READ, "zkv-no-table")  # a role exists only while it has a grant
_DATABASE: Final = re.compile(r"[A-Za-z0-9_\-]+")  # a part of a grant's pattern, where . and * have a meaning
_READ: Final = ("find", "changeStream", "collStats", "dbStats", "indexStats", "listCollections", "listIndexes")
_WRITE: Final = ("insert", "update", "remove", "createCollection", "dropCollection", "createIndex", "dropIndex")
_ACTIONS: Final = {
    Right.READ: _READ,
    Right.WRITE: (*_READ, *_WRITE, "collMod"),
    Right.ADMIN: (*_READ, *_WRITE, "collMod", "dropDatabase", "enableProfiler", "enableSharding", "validate"),
}


def built_in(name: str) -> Grant | None:
    """Return the grant of a built-in MongoDB role such as `read@shop`, or None for any other name."""
    role, _, database = name.partition("@")
    if role in _OF_DATABASE and _DATABASE.fullmatch(database) and len(name) <= USER_NAME_CHARACTERS_MAX:
        return Grant(_OF_DATABASE[role], f"{TABLE}.{database}.*")
    return _OF_ADMIN.get(role) if database == USERS_DATABASE else None


def home_roles(database: str) -> set[str]:
    """Return the role that marks a user of this database, or none if no role can have that name."""
    return {_HOME + database} if built_in(f"readWrite@{database}") else set()


def is_home(name: str) -> bool:
    """Whether this role is one of `home_roles`. MongoDB's clients do not see it."""
    return name.startswith(_HOME)


def own_grant(name: str) -> Grant | None:
    """Return the only grant of a role that the gateway creates, or None for any other name."""
    return _NO_RIGHT if is_home(name) else built_in(name)


def databases_of(user: AnyUser) -> list[str]:
    """Return the databases whose commands find this user. The first one is shown as its own.

    If no role records its database, these are `admin` and the databases of its built-in roles.
    """
    homes = [name.removeprefix(_HOME) for name in user.roles if is_home(name)]
    return homes or [USERS_DATABASE, *[one["db"] for one in described_roles(user.roles)]]


def require_more_than_read_write(caller: Caller, tables: Collection[str]) -> None:
    """Raise AccessDeniedError if only `readWrite` lets the caller write a collection with these names."""
    policy = caller.access.rules.policy
    user = None if caller.login is None else find_user(policy, caller.login.user)
    writing = [
        name
        for name in (() if user is None else user.roles)
        if any(grant.gives(Right.WRITE, table) for grant in grants_of(policy, name) for table in tables)
    ]
    if writing and all(built_in(name) and name.partition("@")[0] in _WITHOUT_VALIDATORS for name in writing):
        what = "the role readWrite can neither change nor bypass a validator"
        raise AccessDeniedError(what, advice="give the user the role dbAdmin too", effect="none")


def built_in_names(database: str) -> list[str]:
    """The names in zkv of the built-in roles of a database."""
    return [name for role in (*_OF_DATABASE, *_OF_ADMIN) if built_in(name := f"{role}@{database}")]


def name_of(given: object, database: str) -> str:
    """Return zkv's name for a role as a command gives it, or "" if no such role can exist. Raises DocumentError."""
    role, database = named(given, "role", database)
    if built_in(f"{role}@{database}") and "@" not in role:
        return f"{role}@{database}"
    return role if database == USERS_DATABASE and not own_grant(role) else ""


def named(given: object, field: str, database: str) -> tuple[str, str]:
    """Parse a user or role, given as NAME or as {`field`: NAME, db: DATABASE}, into its name and database.

    Raises DocumentError.
    """
    if type(given) is str:  # JavaScript is a subclass
        return given, database
    if isinstance(given, Mapping) and given.keys() == {field, "db"} and {type(one) for one in given.values()} == {str}:
        return given[field], given["db"]
    raise DocumentError(f"a {field} is given as NAME or {{{field}: NAME, db: DATABASE}}", Code.BadValue)


def existing(policy: AccessPolicy, given: object, database: str) -> str:
    """Return zkv's name for a role as a command gives it. Raises DocumentError unless it is built in or has grants."""
    name = name_of(given, database)
    if built_in(name) is None and not grants_of(policy, name):
        role, database = named(given, "role", database)
        known = ", ".join([*_OF_DATABASE, *_OF_ADMIN])
        what = f"Could not find role: {role[:100]}@{database[:100]}; zkv has {known}, and those of `zkv role list`"
        raise DocumentError(what, Code.RoleNotFound)
    return name


def require_no_excess(policy: AccessPolicy, roles: Collection[str], added: Collection[str]) -> None:
    """Raise DocumentError if a user with `roles` would have more rights than in MongoDB.

    That is so for `dbAdmin` without a role that permits writes, and for a built-in role among the newly `added` ones to
    which `zkv role` has given other grants.
    """
    for name in added:
        if (grant := own_grant(name)) is not None and grants_of(policy, name) not in ((), (grant,)):
            raise DocumentError(f"`zkv role` has given the role {name} other grants", Code.IllegalOperation)
    writing = [built_in(name) for name in roles if name.partition("@")[0] not in _WITHOUT_WRITES]
    patterns = [grant.tables for grant in writing if grant is not None and grant.right is not Right.READ]
    for name in roles:
        grant = built_in(name) if name.partition("@")[0] in _WITHOUT_WRITES else None
        if grant is not None and not any(grant.tables.startswith(pattern[:-1]) for pattern in patterns):
            what = f"in zkv, {name} permits reads and writes, too: a user can have it only together with readWrite"
            raise DocumentError(what, Code.IllegalOperation)


def described(name: str) -> dict[str, str]:
    """Return a role of zkv in MongoDB's form `{role, db}`."""
    role, _, database = name.partition("@") if built_in(name) else (name, "", USERS_DATABASE)
    return {"role": role, "db": database}


def described_roles(names: Collection[str]) -> list[dict[str, str]]:
    """Return the roles of a user as MongoDB's clients see them."""
    return [described(name) for name in names if not is_home(name)]


def privileges(policy: AccessPolicy, names: Collection[str]) -> list[dict[str, Any]]:
    """Return the roles' rights on documents as MongoDB's privileges.

    In a resource, an empty name stands for all databases or collections, and `*` for any text.
    """
    grants = [grant for name in names for grant in grants_of(policy, name) or filter(None, [built_in(name)])]
    found = [(_resource(grant.tables), list(_ACTIONS[grant.right])) for grant in dict.fromkeys(grants)]
    return [{"resource": resource, "actions": actions} for resource, actions in found if resource]


def _resource(pattern: str) -> dict[str, str]:
    table, _, rest = pattern.partition(".")
    if not fnmatchcase(TABLE, table):
        return {}
    database, _, collection = rest.partition(".")
    return {"db": "" if database == "*" else database, "collection": "" if collection == "*" else collection}
