"""Which clients a gateway serves: how they connect, the users that log in, and what each of them may do.

A gateway has all rights in the cluster. So it decides for its clients, by the rules that the coordinators replicate.
Without the rules of its cluster, it serves no client.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from zkv.core.access.rules import AccessPolicy, AccessRules, Right
from zkv.core.node.audit.tenant_log import TenantLog
from zkv.core.protocol.audit_events import Outcome
from zkv.errors import AccessDeniedError, Overloaded, Timeout, Unavailable, ZkvError
from zkv.gateway import client_log
from zkv.gateway.access.certificate import Certificate
from zkv.gateway.access.logins import Login, Logins
from zkv.gateway.access.tls_connections import Accept, TlsConnections, accept_plain
from zkv.gateway.background import until_multiple_s
from zkv.gateway.connections.connection_limits import Connections
from zkv.gateway.workers.links import Workers
from zkv.net import machine
from zkv.server.audit import AuditLog

log = logging.getLogger("zkv")

READ_S: Final = 0.5  # the interval between two reads of the rules, so that a change takes effect within a second
_LOOKS: Final = 20  # how often `await_version` checks the rules
_RESTART: Final = "if that is intended, restart the gateway"
_FIRST_USER: Final = (
    "run `zkv user add`; to serve without logins, leave out --require-users, and use loopback or --trusted-network"
)
_NO_SECRETS: Final = "the gateway may read the users, but not check their passwords"


class AccessOptions(NamedTuple):
    """The options of `zkv gateway` that control access.

    - `certificate`: if it is set, all connections use TLS.
    - `audit`: the log for logins, refusals and administrative commands.
    - `serves_anonymous`: a client without a login may do everything, even if the cluster has users.
    - `allowed_hosts`: further host names that HTTP clients may use on loopback, or while they need no login.
    - `requires_users`: no client is served until the cluster has had a user.
    """

    certificate: Certificate | None = None
    audit: AuditLog | None = None
    serves_anonymous: bool = False
    allowed_hosts: tuple[str, ...] = ()
    requires_users: bool = False


class Access:
    """This gateway's copy of the cluster's users and roles, by which all protocols decide what a client may do.

    `read` fetches the rules every READ_S; without it, there are no users. During an outage of the cluster, the last
    known rules apply.

    Invariants:

    - Rules are accepted only if they can follow the last accepted ones: same cluster, and no lower version.
    - While `failure` is set, `rules` demand a login and have no user, so every request is refused.

    `failure` says why the gateway serves no client. `logins` checks passwords, `connections` has the connections of all
    protocols, and `accept` begins TLS on a new connection if there is a certificate. `workers` reaches the other
    processes of this gateway.
    """

    def __init__(
        self,
        read: Callable[[], Awaitable[AccessRules]] | None = None,
        options: AccessOptions | None = None,
        workers: Workers | None = None,
    ) -> None:
        self.options = options = options or AccessOptions()
        self.rules = AccessRules()
        self.has_users = False  # until there are users, a gateway serves every client
        self.workers = workers or Workers()
        self.workers.handlers["rules"] = self.await_version
        self.logins = Logins(options.audit, self.workers)
        self.tenant_log = None if options.audit is None else TenantLog(options.audit.write, machine.monotonic_s)
        self.on_change: list[Callable[[], None]] = []  # called when the rules have changed
        self._read = read
        self.connections = Connections()
        self.accept: Accept = accept_plain
        if options.certificate is not None:
            self.accept = TlsConnections(options.certificate, self.connections).accept
        self._following: asyncio.Task[None] | None = None
        self._accepted = self.rules  # the newest rules that were used
        self.failure: ZkvError | None = None
        self.is_cut_off = False  # the last read of the rules got no answer
        if read is not None:
            self._close(Unavailable("the users of the cluster are not read yet", advice="try again"))

    @property
    def requires_login(self) -> bool:
        """Whether every client must log in."""
        return self.has_users and not self.options.serves_anonymous

    def require_rules(self) -> None:
        """If the gateway currently serves no client, raise an error with the reason."""
        if self.failure is not None:
            raise type(self.failure)(self.logins.refusal, advice=self.failure.advice)

    def permits(self, login: Login | None, right: Right, table: str) -> bool:
        """Whether the login has the right on the table, or on the whole cluster if `table` is CLUSTER.

        Without users, every client has all rights. With users, a client without a login has them only with
        `--anonymous`. A login that is no longer valid has none, and no client has any while `failure` is set.
        """
        if not self.has_users or login is None:
            return self.is_admitted(login)
        return login.is_valid(self.rules) and self.rules.permits(login.user, right, table)

    def is_admitted(self, login: Login | None) -> bool:
        """Whether the client may be served: the cluster has no users, or `login` is still valid.

        A client without a login is also admitted if the gateway serves anonymous clients and has no `failure`.
        """
        if not self.has_users:
            return True
        return self.options.serves_anonymous and self.failure is None if login is None else login.is_valid(self.rules)

    def decide(self, login: Login | None, right: Right, tables: Sequence[str], host: str, command: str) -> bool:
        """Return whether a client has the right on at least one of the tables, and audit the decision.

        If the cluster has users, the audit log records each refusal, and each command that needs the right ADMIN.
        `host` and `command` serve only that record.
        """
        is_permitted = any(self.permits(login, right, table) for table in tables)
        audit = self.options.audit
        if audit is not None and self.has_users and (right == Right.ADMIN or not is_permitted):
            event, user = "command" if is_permitted else "refused", login.user if login is not None else ""
            where, outcome = tables[-1] or "the cluster", Outcome.PERMITTED if is_permitted else Outcome.REFUSED
            audit.write(event, user, host, command=command, right=right, table=where, outcome=outcome)
        return is_permitted

    async def start(self) -> None:
        """Read the rules, before the first connection, and follow them until `stop`.

        Raises ZkvError: AccessDeniedError if the keys of this gateway do not suffice.
        """
        if self._read is None:
            return
        rules = await self._read()
        if rules.has_users and not rules.policy.secret:
            raise AccessDeniedError(_NO_SECRETS)
        self.use(rules)
        self._following = asyncio.create_task(self._follow(self._read))
        self._following.add_done_callback(self._followed)

    async def await_version(self, version: int) -> None:
        """Wait until the rules have at least this version, but at most for five times READ_S."""
        for _ in range(_LOOKS):
            if self.rules.version >= version:
                return
            await asyncio.sleep(READ_S / 4)

    def stop(self) -> None:
        """Stop reading the rules. From then on, a gateway that was following them refuses every client."""
        if self._following is not None:
            self._following.cancel()

    def use(self, rules: AccessRules) -> None:
        """Decide by these rules from now on, also for open connections.

        If the rules cannot follow the last accepted ones, or lack the users that `requires_users` demands, the gateway
        serves no client instead.
        """
        if objection := _objection(self._accepted.policy, rules.policy):
            self._fail(Unavailable(objection, advice=_RESTART))
            return
        if self.options.requires_users and not rules.has_users:
            self._fail(Unavailable("the cluster has no user", advice=_FIRST_USER))
            return
        is_known = (rules.version, rules.policy.secret) == (self.rules.version, self.rules.policy.secret)
        if is_known and self.failure is None:
            return
        if self.failure is not None and self._following is not None:
            log.info("the gateway has the users of its cluster and serves clients again")
        self._accepted, self.failure, self.logins.refusal = rules, None, ""
        self._decide_by(rules)

    def _decide_by(self, rules: AccessRules) -> None:
        self.rules, self.has_users = rules, rules.has_users
        self.connections.load.set_rates(rules.rates)
        for notify in self.on_change:
            notify()

    def _close(self, failure: ZkvError) -> None:
        self.failure, self.logins.refusal = failure, f"the gateway serves no client: {failure.what}"
        self._decide_by(AccessRules(AccessPolicy(had_users=True)))

    def _fail(self, failure: ZkvError) -> None:
        """Refuse all clients because of `failure`, until `use` accepts rules again. Log each new cause once."""
        if self.failure is None or self.failure.what != failure.what:
            log.error("the gateway serves no client: %s; %s", failure.what, failure.advice)
            self._close(failure)

    async def _follow(self, read: Callable[[], Awaitable[AccessRules]]) -> None:
        """Read the rules every READ_S.

        During an outage, the last rules stay in force, and one warning is logged. Any other error means that the
        cluster refuses this gateway or was replaced, so the gateway serves no client.
        """
        while True:
            await asyncio.sleep(until_multiple_s(READ_S))
            try:
                self.use(await read())
                self.is_cut_off = False
            except (Unavailable, Timeout, Overloaded) as error:
                if not self.is_cut_off and self.failure is None:
                    log.warning("cannot read the users of the cluster, the last known ones apply: %s", error.what)
                self.is_cut_off = True
            except ZkvError as error:
                self._fail(error)

    def _followed(self, task: "asyncio.Task[None]") -> None:
        """Serve no client once the task of `_follow` has ended, whether by `stop` or because of a bug."""
        failure = Unavailable("it has stopped reading the users of the cluster", advice="restart the gateway")
        if not task.cancelled() and (error := task.exception()) is not None:
            client_log.unexpected(f"the gateway serves no client: {failure.what}; {failure.advice}", error)
        self._close(failure)


def _objection(last: AccessPolicy, policy: AccessPolicy) -> str:
    """Return why `policy` cannot follow `last` in one cluster, or "" if it can. A cluster never changes its secret."""
    if policy.had_users and not policy.secret:
        return _NO_SECRETS
    if (last.had_users and not policy.had_users) or (last.secret and policy.secret not in (last.secret, b"")):
        return "the coordinators have the users of another cluster, or have lost the users"
    if policy.version < last.version:
        return f"the coordinators have version {policy.version} of the users, after version {last.version}"
    return ""
