"""Checks the messages of clients that must log in. Each coordinator and node has one ClientAccess."""

from collections import deque
from collections.abc import Callable, Mapping
from math import ceil
from typing import Final, NamedTuple

from zkv.core.access.failed_logins import FailedLogins
from zkv.core.access.logins import Logins
from zkv.core.access.rules import CLUSTER, AccessPolicy, AccessRules, Right
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import LimitUser, Login, LoginReply, UserRequest, request_id
from zkv.core.protocol.audit_events import Outcome, command_fields
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.required_rights import MESSAGES, Sender, creates_table_of_apps, tables_of
from zkv.core.raft.ready import Rng
from zkv.core.shard.commands import EFFECT_NONE

DENIED: Final = "AccessDeniedError"
NO_LOGIN: Final = "the client has not logged in"
NO_USERS: Final = "this cluster has no users"
TOO_MANY_FAILURES: Final = "too many failed logins from this address"
LOGIN_ENDED: Final = "the login has ended"
_LOGIN_FAILED: Final = "the user is unknown or the password is wrong"  # one text for both
_NONCE_MAX: Final = 2**128
_EVENTS_MAX: Final = 1_000
_VERBS: Final = {Right.READ: "read", Right.WRITE: "write to", Right.ADMIN: "administer"}


class AccessEvent(NamedTuple):
    """An event for the audit log. `source`: the connection that caused it. `user` "": an administrator's key."""

    source: bytes
    event: str
    user: str
    fields: Mapping[str, object] = {}


class ClientAccess:
    """Handles the logins of one process, and refuses the requests for which a user has no right.

    `rules` are the access rules as this process knows them. Events for the audit log are kept until `take_events`.

    `clock` returns seconds. `host_of` returns the address of a connection, whose failed logins are limited.
    """

    def __init__(self, rng: Rng, clock: Callable[[], float]) -> None:
        self.rules = AccessRules()
        self.failed_logins = 0  # since the start of the process
        self.host_of: Callable[[bytes], str] = lambda source: ""
        self._failures = FailedLogins(clock)
        self.lost_events = 0  # dropped before `take_events`, since the start of the process
        self._events: deque[AccessEvent] = deque(maxlen=_EVENTS_MAX)
        self._logins = Logins(lambda: f"{rng.randrange(0, _NONCE_MAX):032x}")

    def adopt(self, policy: AccessPolicy) -> None:
        """Use this access policy for all later logins and checks of rights."""
        if policy is not self.rules.policy:
            self.rules = AccessRules(policy)

    def login(self, source: bytes, message: Login) -> LoginReply:
        """Handle one SCRAM message of a login, and return the reply: the next step, the token, or an error.

        Logins and wrong passwords go to the audit log. After too many failures, the sender's host must wait.
        """
        if not self.rules.has_users:
            return LoginReply(message.id, b"", error=NO_USERS)
        host = self.host_of(source)
        step = self._logins.receive(source, message.id, message.data, self.rules, host)
        wait_s = self._failures.wait_s(host, step.user)
        if wait_s or not step.data:
            self.failed_logins += 1
        if wait_s:
            return LoginReply(message.id, b"", error=f"{TOO_MANY_FAILURES}: try again in {ceil(wait_s)} s")
        if not step.data:
            self._failures.add(host, step.user)
            self.record(AccessEvent(source, "login refused", step.user, {"outcome": Outcome.REFUSED}))
            return LoginReply(message.id, b"", error=_LOGIN_FAILED)
        if step.token:
            self.record(AccessEvent(source, "login", step.user, {"outcome": Outcome.DONE}))
        return LoginReply(message.id, step.data, step.token)

    def refusals(self, source: bytes, message: UserRequest) -> list[Message]:
        """Return the replies that refuse a request, or [] if its sender may make it. A missing right is audited.

        A RequestFrame only gets a notice if its login has ended: the node checks each of its request groups.
        """
        request = message.request
        needed = MESSAGES[type(request)]
        if needed is Sender.ANY:
            return []
        user = self.rules.user_of(message.token)
        replies: list[Message] = [] if user or not message.token else [LoginReply(0, b"", error=LOGIN_ENDED)]
        if isinstance(request, RequestFrame):
            return replies
        number = request_id(request)
        if not user:
            # a client whose login has ended can log in again, and then repeats the request
            error, what = ("Unavailable", LOGIN_ENDED) if message.token else (DENIED, NO_LOGIN)
            return [*replies, m.AdminError(number, error, what, EFFECT_NONE)]
        if creates_table_of_apps(request) and self.rules.permits_some_database(user, Right.WRITE):
            return []
        for table in tables_of(request):
            if isinstance(needed, Right) and not self.rules.permits(user, needed, table):
                self.record(refused_event(source, user, needed, table, request))
                return [m.AdminError(number, DENIED, no_right(user, needed, table), EFFECT_NONE)]
        if isinstance(request, LimitUser) and request.name == user:
            self.record(refused_event(source, user, Right.ADMIN, CLUSTER, request))
            return [m.AdminError(number, DENIED, f"user {user} cannot change its own rate limit", EFFECT_NONE)]
        return []

    def record(self, event: AccessEvent) -> None:
        """Keep an event for the audit log. The oldest ones are dropped if nothing reads them."""
        if len(self._events) == _EVENTS_MAX:
            self.lost_events += 1
        self._events.append(event)

    def take_events(self) -> list[AccessEvent]:
        """Return the events since the last call."""
        events = list(self._events)
        self._events.clear()
        return events


def refused_event(source: bytes, user: str, right: Right, table: str, command: Message | None = None) -> AccessEvent:
    """Return the audit event for a user that lacks `right` on the table, or on the cluster if `table` is ""."""
    fields = {} if command is None else command_fields(command)
    fields |= {"outcome": Outcome.REFUSED, "right": right, "table": table or "the cluster"}
    return AccessEvent(source, "refused", user, fields)


def no_right(user: str, right: Right, table: str) -> str:
    """Return the error text for a user that lacks `right` on the table, or on the cluster."""
    if table == CLUSTER and right is Right.READ:
        return f"user {user} has no right to read all tables (*)"
    if table == CLUSTER:
        return f"user {user} has no right to administer the cluster"
    return f"user {user} has no right to {_VERBS[right]} table {table}"
