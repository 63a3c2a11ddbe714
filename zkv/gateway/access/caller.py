"""The client that sent a request, and what it may do."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any

from zkv.core.access.rules import CLUSTER, Right
from zkv.core.access.tenant_rights import TenantRights, tenant_rights
from zkv.core.client.request import AdminRequest, Request
from zkv.core.node.audit.tenant_log import Actor
from zkv.core.protocol.audit_events import Outcome, command_fields
from zkv.errors import AccessDeniedError, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login
from zkv.gateway.access.tenant_audit import note_database, note_request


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

    def note_database(self, database: str | None, *, is_permitted: bool) -> None:
        """Audit an access to a database if it is a tenant's. None stands for all databases."""
        if (log := self.access.tenant_log) is not None and self.access.has_users:
            note_database(log, self._actor, database, is_permitted=is_permitted)

    def note_request(self, request: Request[object]) -> None:
        """Audit what a permitted request for raw rows does to tenants."""
        if (log := self.access.tenant_log) is not None and self.access.has_users:
            note_request(log, self._actor, request)

    def audited[T](self, request: Request[T], sent: "asyncio.Future[T]") -> "asyncio.Future[T]":
        """Return the future of a sent request. If that is an administrative command, its outcome is audited."""
        if isinstance(request, AdminRequest) and request.command is not None:
            fields = command_fields(request.command)
            sent.add_done_callback(partial(self._note_reply, {**fields, "request": fields["command"]}))
        return sent

    def note_end(self, fields: Mapping[str, object], error: BaseException | None) -> None:
        """Audit the outcome of an administrative command."""
        if (audit := self.access.options.audit) is None or not self.access.has_users:
            return
        shown = {**fields, "command": self._command, "outcome": Outcome.DONE}
        if isinstance(error, AccessDeniedError):
            shown["outcome"] = Outcome.REFUSED
        elif error is not None:
            has_failed = isinstance(error, ZkvError) and error.effect == "none"
            shown |= {"outcome": Outcome.FAILED if has_failed else Outcome.UNKNOWN, "error": type(error).__name__}
        audit.write("command", self._actor.user, self._host, **shown)

    def _note_reply(self, fields: Mapping[str, object], sent: "asyncio.Future[Any]") -> None:
        self.note_end(fields, asyncio.CancelledError() if sent.cancelled() else sent.exception())

    @property
    def _actor(self) -> Actor:
        return Actor(self.login.user if self.login is not None else "", self._host)

    def require(self, right: Right, *tables: str) -> None:
        """Raise AccessDeniedError unless the client has the right on at least one of these tables.

        While the gateway serves no client, this raises the error of `Access.require_rules`.
        """
        self.access.require_rules()
        if not self.access.decide(self.login, right, tables, self._host, self._command):
            user = self.login.user if self.login is not None else ""
            wanted = " or ".join([f"table {table!r}" if table != CLUSTER else "all tables (*)" for table in tables])
            raise AccessDeniedError(f"user {user!r} has no {right} right on {wanted}")
