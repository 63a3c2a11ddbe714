"""Records each administrative command for the audit log when it arrives, and again with the outcome of its reply."""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.access.rules import Right
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.audit_events import Outcome, command_fields
from zkv.core.protocol.client_access import AccessEvent
from zkv.core.protocol.coordinator_group import NotLeader
from zkv.core.protocol.required_rights import MESSAGES
from zkv.core.protocol.roles import ReportProgress, RoleAnswer
from zkv.core.protocol.staging import RenewStaging
from zkv.core.shard.commands import EFFECT_NONE

WAITING_MAX: Final = 500
WAIT_MS: Final = 60_000
_ONLY_READ: Final = (m.PlanRequest, m.StatsRequest, RenewStaging, ReportProgress)
_REPLIES: Final = (m.AdminOk, m.AdminError, RoleAnswer, NotLeader)


class AuditedCommands:
    """`waiting` has the commands without a reply. One that gets none in time is recorded with an unknown outcome."""

    def __init__(self, record: Callable[[AccessEvent], None]) -> None:
        self.waiting: dict[tuple[bytes, int], tuple[AccessEvent, int]] = {}  # by sender and id, with the time limit
        self._record = record

    def received(self, source: bytes, message: Message, user: str, now_ms: int) -> None:
        """Record the message if it is an administrative command that does more than read."""
        if MESSAGES[type(message)] is not Right.ADMIN or isinstance(message, _ONLY_READ):
            return
        if isinstance(message, m.DropTableById) and not message.table_id:
            return
        key, event = (source, getattr(message, "id", 0)), AccessEvent(source, "command", user, command_fields(message))
        if key in self.waiting and self.waiting[key][0] != event:  # it is no retry
            self._end(key, Outcome.UNKNOWN)
        if len(self.waiting) >= WAITING_MAX:
            self._end(next(iter(self.waiting)), Outcome.UNKNOWN)
        if key not in self.waiting:
            self._record_as(event, Outcome.PERMITTED)
        self.waiting[key] = (event, now_ms + WAIT_MS)

    def sent(self, replies: Iterable[tuple[bytes, Message]], now_ms: float) -> None:
        """Record the commands that these replies end, and those whose time is over."""
        for source, reply in replies:
            if not isinstance(reply, _REPLIES) or (key := (source, reply.id)) not in self.waiting:
                continue
            if isinstance(reply, m.AdminError):
                self._end(key, Outcome.FAILED if reply.effect == EFFECT_NONE else Outcome.UNKNOWN, error=reply.error)
            else:
                self._end(key, Outcome.UNKNOWN if isinstance(reply, NotLeader) else Outcome.DONE)
        for key in [key for key, (_, until_ms) in self.waiting.items() if until_ms <= now_ms]:
            self._end(key, Outcome.UNKNOWN)

    def _end(self, key: tuple[bytes, int], outcome: Outcome, **error: str) -> None:
        self._record_as(self.waiting.pop(key)[0], outcome, **error)

    def _record_as(self, event: AccessEvent, outcome: Outcome, **error: str) -> None:
        self._record(event._replace(fields={**event.fields, "outcome": outcome, **error}))
