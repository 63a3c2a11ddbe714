"""The client that sent a request, and what it may do."""

from zkv.core.access.rules import CLUSTER, Right
from zkv.core.access.tenant_rights import TenantRights, tenant_rights
from zkv.errors import AccessDeniedError
from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login


class Caller:
    """Checks the rights of one client for one command.

    `login` is None if the client has not logged in. The audit log gets `host`, the client's address, and `command`.
    """

    __slots__ = ("_command", "_host", "access", "login")

    def __init__(self, access: Access, login: Login | None = None, *, host: str = "", command: str = "") -> None:
        self.access = access
        self.login = login
        self._host = host
        self._command = command

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        return self.access.is_admitted(self.login)

    @property
    def tenants(self) -> TenantRights:
        """The client's rights on single tenants."""
        return tenant_rights(self.access.rules, self.login.user if self.login is not None and self.is_admitted else "")

    def may(self, right: Right, *tables: str) -> bool:
        """Whether the client has the right on at least one of these tables. The name CLUSTER stands for all tables."""
        return any(self.access.permits(self.login, right, table) for table in tables)

    def require(self, right: Right, *tables: str) -> None:
        """Raise AccessDeniedError unless the client has the right on at least one of these tables.

        While the gateway serves no client, this raises the error of `Access.require_rules`.
        """
        self.access.require_rules()
        if not self.access.decide(self.login, right, tables, self._host, self._command):
            user = self.login.user if self.login is not None else ""
            wanted = " or ".join([f"table {table!r}" if table != CLUSTER else "all tables (*)" for table in tables])
            raise AccessDeniedError(f"user {user!r} has no {right} right on {wanted}")
