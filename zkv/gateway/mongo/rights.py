"""Checks a user's rights on databases and collections as the document store opens them.

A grant can name the whole table `documents`, one collection as in `documents.shop.people`, or a database as in
`documents.shop.*`. The name of a database has no dot, so these names are never ambiguous. The database of a tenant
needs a grant on all of its app's database, as it does at the nodes, or for a read one on that tenant (rule 123).
"""

from functools import lru_cache
from typing import Final

from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import CLUSTER, AccessRules, Right
from zkv.core.apps.tenants.grants import present_tenants
from zkv.core.apps.tenants.tenant import Found, Tenant
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.formats import tenants
from zkv.documents.store.catalogue.access_rights import ALL, ALL_DOCUMENTS, Authority
from zkv.documents.store.catalogue.name_rules import check_name, is_temporary
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import TABLE
from zkv.errors import AccessDeniedError
from zkv.gateway.access.caller import Caller
from zkv.gateway.mongo import roles

_RANKS: Final = {right: rank for rank, right in enumerate(Right)}


class GrantedTenant(Tenant):
    """A use of a tenant's name that admits only the `ids` for which the user has grants."""

    __slots__ = ("_caller", "ids")

    def __init__(self, app: str, name: str, ids: frozenset[str], caller: Caller) -> None:
        super().__init__(app, name)
        self._caller = caller
        self.ids = ids

    def admits(self, id: str) -> bool:
        """See `Tenant`."""
        return id in self.ids and super().admits(id)

    def found_in(self, row: ReadValue) -> Found:
        """See `Tenant`. Raises AccessDeniedError unless the row has one of the `ids`."""
        if row.value is None or tenants.decode_record(row.value).id not in self.ids:
            self._caller.note_database(self.database, is_permitted=False)
            what = f"the right on the tenant {self.name!r} of app {self.app} has ended with its drop or restore"
            raise AccessDeniedError(what, advice="an administrator can grant it again", effect="none")
        return super().found_in(row)


Opened = dict[Namespace | GrantedTenant, Right]


def tenant_for(caller: Caller, database: str) -> Tenant | None:
    """Return the tenant to which the store must keep a command on this database, or None if it names none."""
    named = tenants.tenant_of(database)
    if named is None:
        return None
    ids = caller.tenants.ids_of(*named)
    needs_grant = ids and not caller.may(Right.READ, *_names(Namespace(database, ALL)))
    return GrantedTenant(*named, ids, caller) if needs_grant else Tenant(*named)


def granted_databases(caller: Caller) -> Steps[list[str]]:
    """Return the databases of the existing tenants that the caller's grants name, in their order."""
    found = yield from present_tenants(caller.tenants.grants)
    return sorted({one.database for one in found.values() if one.id in caller.tenants.ids_of(one.app, one.name)})


class Rights(Authority):
    """Checks the rights of one command and of its cursor, and remembers them for later checks.

    `least` is the minimum right on everything that the command opens. `opened` has the right that it has used on each
    namespace. The commands of a transaction share that dict. `confirm` checks all of them again whenever the access
    rules have changed, so a revoked right also ends work in progress.

    A grant on one tenant counts only for `tenant`, the result of `tenant_for` to which the command's store keeps.
    """

    __slots__ = ("_caller", "_confirmed", "_reads_cluster", "_tenant", "least", "opened", "passes_validators")

    def __init__(
        self, caller: Caller, least: Right, opened: Opened | None = None, tenant: Tenant | None = None
    ) -> None:
        self._tenant = tenant if isinstance(tenant, GrantedTenant) else None
        self.least = least
        self.passes_validators = False  # the command changes or bypasses the validators of what it writes
        self.opened: Opened = {} if opened is None else opened
        self._caller = caller
        self._reads_cluster = False
        self._confirmed: AccessRules | None = None if opened else caller.access.rules

    def may(self, right: Right, namespace: Namespace) -> bool:
        """Return whether the user has the right on the namespace."""
        return self._caller.may(right, *_names(namespace)) or self._granted(right, namespace) is not None

    def _granted(self, right: Right, namespace: Namespace) -> GrantedTenant | None:
        tenant = self._tenant
        if tenant is None or right is not Right.READ or namespace.database != tenant.database:
            return None
        return tenant if self._has_grants(tenant) else None

    def _has_grants(self, tenant: GrantedTenant) -> bool:
        return ({tenant.id} if tenant.id else tenant.ids) <= self._caller.tenants.ids_of(tenant.app, tenant.name)

    def may_some(self, right: Right, database: str = ALL) -> bool:
        """Return whether the user has the right on at least a part of the database, or of any database."""
        if self._caller.may(right, TABLE):
            return True
        if tenants.tenant_of(database) is not None:
            return self.may(right, Namespace(database, ALL))
        if database == ALL and right is Right.READ and self._caller.tenants.grants:
            return True
        login, policy = self._caller.login, self._caller.access.rules.policy
        user = find_user(policy, login.user) if login is not None and self._caller.is_admitted else None
        grants = [grant for role in (user.roles if user is not None else ()) for grant in grants_of(policy, role)]
        prefix = f"{TABLE}." if database == ALL else f"{TABLE}.{database}."
        return any(_RANKS[grant.right] >= _RANKS[right] and _can_begin_with(grant.tables, prefix) for grant in grants)

    def require(self, right: Right, namespace: Namespace) -> None:
        """Raise AccessDeniedError unless the user has the right and at least `least`. `confirm` repeats the check.

        An invalid name raises DocumentError.
        """
        if self.passes_validators and right is Right.WRITE:
            roles.require_more_than_read_write(self._caller, _names(namespace))
        if _RANKS[right] < _RANKS[self.least]:
            right = self.least
        known = self.opened.get(namespace) or self.opened.get(Namespace(namespace.database, ALL))
        if known is not None and _RANKS[known] >= _RANKS[right]:
            self.confirm()
            return
        names = _names(namespace) if namespace is ALL_DOCUMENTS else _checked_names(namespace)
        if self._caller.access.tenant_log is not None and _can_be_of_tenant(namespace):
            _audit(self._caller, namespace, is_permitted=self.may(right, namespace))
        if (tenant := self._granted(right, namespace)) is None:
            self._caller.require(right, *names)
        self.opened[tenant or namespace] = right

    def audit_batch(self, caller: Caller) -> None:
        """Audit a further batch of the cursor. It can come in a later hour, and from another address."""
        for namespace in filter(_can_be_of_tenant, map(_namespace_of, self.opened)):
            _audit(caller, namespace, is_permitted=True)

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
        for used, right in self.opened.items():
            if isinstance(used, GrantedTenant) and self._has_grants(used):
                continue
            namespace = _namespace_of(used)
            if not self._caller.may(right, *_names(namespace)):
                self._caller.require(right, *_names(namespace))
        self._confirmed = access.rules


def _namespace_of(used: Namespace | GrantedTenant) -> Namespace:
    return Namespace(used.database, ALL) if isinstance(used, GrantedTenant) else used


def _can_be_of_tenant(namespace: Namespace) -> bool:
    return namespace is ALL_DOCUMENTS or tenants.SEPARATOR in namespace.database


def _audit(caller: Caller, namespace: Namespace, *, is_permitted: bool) -> None:
    caller.note_database(None if namespace is ALL_DOCUMENTS else namespace.database, is_permitted=is_permitted)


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
