"""Which clients a gateway serves: how they connect, the users that log in, and what each of them may do.

A gateway has all rights in the cluster. So it decides for its clients, by the rules that the coordinators replicate.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from zkv.core.access.rules import AccessRules, Right
from zkv.errors import AccessDeniedError, ZkvError
from zkv.gateway.access.certificate import Certificate
from zkv.gateway.access.logins import Login, Logins
from zkv.gateway.access.tls_connections import Accept, TlsConnections, accept_plain
from zkv.gateway.connections.registry import Connections
from zkv.server.audit import AuditLog

log = logging.getLogger("zkv")

READ_S: Final = 0.4  # between two looks at the rules, so that a change has an effect within a second


class AccessOptions(NamedTuple):
    """How a gateway was started. `certificate`: all connections use TLS.

    `audit` gets logins, refusals and administrative commands. `serves_anonymous`: also with users, a client without a
    login may do everything.
    """

    certificate: Certificate | None = None
    audit: AuditLog | None = None
    serves_anonymous: bool = False


class Access:
    """The rules of the cluster, as this gateway knows them. `read` reads them; None: there are no users."""

    def __init__(
        self, read: Callable[[], Awaitable[AccessRules]] | None = None, options: AccessOptions | None = None
    ) -> None:
        self.options = options = options or AccessOptions()
        self.rules = AccessRules()
        self.has_users = False  # until there are users, a gateway serves every client
        self.logins = Logins(options.audit)
        self.on_change: list[Callable[[], None]] = []  # called when the rules have changed
        self._read = read
        self.connections = Connections()
        self.accept: Accept = accept_plain
        if options.certificate is not None:
            self.accept = TlsConnections(options.certificate, self.connections).accept
        self._following: asyncio.Task[None] | None = None

    def permits(self, login: Login | None, right: Right, table: str) -> bool:
        """Whether a client may do something with a table, or with the cluster (CLUSTER)."""
        if not self.has_users or login is None:
            return self.is_admitted(login)
        return login.is_valid(self.rules) and self.rules.permits(login.user, right, table)

    def is_admitted(self, login: Login | None) -> bool:
        """Whether the client has logged in, or does not need to."""
        return not self.has_users or (self.options.serves_anonymous if login is None else login.is_valid(self.rules))

    def decide(self, login: Login | None, right: Right, tables: Sequence[str], host: str, command: str) -> bool:
        """Whether a client may run a command that needs the right on one of these tables. The audit log gets it."""
        is_permitted = any(self.permits(login, right, table) for table in tables)
        audit = self.options.audit
        if audit is not None and self.has_users and (right == Right.ADMIN or not is_permitted):
            event, user = "command" if is_permitted else "refused", login.user if login is not None else ""
            where = tables[-1] or "the cluster"
            audit.write(event, user, host, command=command, right=right, table=where)
        return is_permitted

    async def start(self) -> None:
        """Read the rules, before the first connection, and follow them until `stop`.

        Raises ZkvError: AccessDeniedError if the keys of this gateway do not suffice.
        """
        if self._read is None:
            return
        rules = await self._read()
        if rules.has_users and not rules.policy.secret:
            raise AccessDeniedError("the gateway may read the users, but not check their passwords")
        self.use(rules)
        self._following = asyncio.create_task(self._follow(self._read))

    def stop(self) -> None:
        """Follow the rules no more."""
        if self._following is not None:
            self._following.cancel()

    def use(self, rules: AccessRules) -> None:
        """Decide by these rules from now on, also for connections that are open."""
        if (rules.version, rules.policy.secret) == (self.rules.version, self.rules.policy.secret):
            return
        self.rules, self.has_users = rules, rules.has_users
        for notify in self.on_change:
            notify()

    async def _follow(self, read: Callable[[], Awaitable[AccessRules]]) -> None:
        """An outage changes nothing, and is logged once."""
        is_failing = False
        while True:
            await asyncio.sleep(READ_S)
            try:
                self.use(await read())
                is_failing = False
            except ZkvError as error:
                if not is_failing:
                    log.warning("cannot read the users of the cluster, the last known ones apply: %s", error.what)
                is_failing = True
