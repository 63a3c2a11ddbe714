"""Checks a user's rights on databases and collections as the document store opens them.

A grant can name the whole table `documents`, one collection as in `documents.shop.people`, or a database as in
`documents.shop.*`. The name of a database has no dot, so these names are never ambiguous. The database of a tenant
needs a grant on all of its app's database, as it does at the nodes.
"""

from functools import lru_cache
from typing import Final

from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import CLUSTER, AccessRules, Right
from zkv.core.formats import tenants
from zkv.documents.store.catalogue.access_rights import ALL, ALL_DOCUMENTS, Authority
from zkv.documents.store.catalogue.name_rules import check_name, is_temporary
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.errors import AccessDeniedError
from zkv.gateway.access.caller import Caller

Opened = dict[Namespace, Right]
_RANKS: Final = {right: rank for rank, right in enumerate(Right)}


class Rights(Authority):
    """Checks the rights of one command and of its cursor, and remembers them for later checks.

    `least` is the minimum right on everything that the command opens. `opened` has the right that it has used on each
    namespace. The commands of a transaction share that dict. `confirm` checks all of them again whenever the access
    rules have changed, so a revoked right also ends work in progress.
    """

    __slots__ = ("_caller", "_confirmed", "_reads_cluster", "least", "opened")

    def __init__(self, caller: Caller, least: Right, opened: Opened | None = None) -> None:
        self.least = least
        self.opened: Opened = {} if opened is None else opened
        self._caller = caller
        self._reads_cluster = False
        self._confirmed: AccessRules | None = None if opened else caller.access.rules

    def may(self, right: Right, namespace: Namespace) -> bool:
        """Return whether the user has the right on the namespace."""
        return self._caller.may(right, *_names(namespace))

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """Return whether the user has the right on at least a part of the database, or of any database."""
        if self._caller.may(right, TABLE):
            return True
        if tenants.tenant_of(database) is not None:
            return self.may(right, Namespace(database, ALL))
        login, policy = self._caller.login, self._caller.access.rules.policy
        user = find_user(policy, login.user) if login is not None and self._caller.is_admitted else None
        grants = [grant for role in (user.roles if user is not None else ()) for grant in grants_of(policy, role)]
        prefix = f"{TABLE}." if database == ALL else f"{TABLE}.{database}."
        return any(_RANKS[grant.right] >= _RANKS[right] and _can_begin_with(grant.tables, prefix) for grant in grants)

    def require(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the user has the right and at least `least`. `confirm` repeats the check.

        An invalid name raises DocumentError.
        """
        if _RANKS[right] < _RANKS[self.least]:
            right = self.least
        known = self.opened.get(namespace) or self.opened.get(Namespace(namespace.database, ALL))
        if known is not None and _RANKS[known] >= _RANKS[right]:
            self.confirm()
            return
        self._caller.require(right, *(_names(namespace) if namespace is ALL_DOCUMENTS else _checked_names(namespace)))
        self.opened[namespace] = right

    def require_only(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the user has the right. `least` does not apply, and nothing is remembered.

        If the user lacks the right and the name is invalid, the error is DocumentError instead.
        """
        if not self.may(right, namespace):
            self._caller.require(right, *_checked_names(namespace))

    def require_cluster(self) -> None:
        """Raise AccessDeniedError unless the user may read the cluster. `confirm` repeats the check."""
        self._caller.require(Right.READ, CLUSTER)
        self._reads_cluster = True

    def confirm(self) -> None:
        """Raise ZkvError unless the user still has all rights that were used. Call it after each wait.

        The check is skipped if the access rules have not changed since the last one.
        """
        access = self._caller.access
        if access.rules is self._confirmed:
            return
        access.require_rules()
        if not self._caller.is_admitted:
            raise AccessDeniedError("the login has ended while the command ran")
        if self._reads_cluster and not self._caller.may(Right.READ, CLUSTER):
            self.require_cluster()
        for namespace, right in self.opened.items():
            if not self.may(right, namespace):
                self._caller.require(right, *_names(namespace))
        self._confirmed = access.rules


def _names(namespace: Namespace) -> tuple[str, ...]:
    """Return the names by which a grant can cover the namespace.

    The temporary collection of `$out` does not have its final name yet, so it needs a grant on the whole database.
    """
    if namespace is ALL_DOCUMENTS:
        return (TABLE,)
    if tenants.SEPARATOR in namespace.database:
        tenant = tenants.tenant_of(namespace.database)
        return (TABLE,) if tenant is None else (TABLE, f"{TABLE}.{tenant[0]}.{ALL}")
    return TABLE, f"{TABLE}.{namespace.database}.{ALL if is_temporary(namespace) else namespace.collection}"


@lru_cache(maxsize=1_024)
def _checked_names(namespace: Namespace) -> tuple[str, ...]:
    check_name(namespace)
    return _names(namespace)


def _can_begin_with(pattern: str, prefix: str) -> bool:
    """Whether the pattern of a grant can match at least one name that begins with `prefix`."""
    start, star, _ = pattern.partition("*")
    return start.startswith(prefix) or (bool(star) and prefix.startswith(start))
