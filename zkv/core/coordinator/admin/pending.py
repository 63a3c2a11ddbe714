"""Administrative requests that wait until the committed state shows their outcome."""

from dataclasses import dataclass
from typing import ClassVar, Protocol

from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.roles import RoleAnswer
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN

AdminReply = AdminOk | AdminError | RoleAnswer


class _Numbered(Protocol):
    @property
    def id(self) -> int: ...


@dataclass(slots=True)
class PendingRequest[R: _Numbered]:
    """A request that has no reply yet. `plan`: the plan, table or map version that carries it out; 0: none yet."""

    request: R
    since_ms: int
    plan: int = 0


class PendingRequests[R: _Numbered]:
    """A bounded number of pending requests, by client and request number.

    The reply depends only on the committed state, against which each request is checked whenever that state changes. A
    repeated request therefore gets the same reply, even if an earlier leader began the change. A subclass defines the
    reply in `_result`.
    """

    limit: ClassVar[int]
    kind: ClassVar[str]  # names the requests in the Overloaded error that is returned above `limit` pending ones

    def __init__(self, state: CoordinatorState) -> None:
        self._state = state
        self._pending: dict[tuple[bytes, int], PendingRequest[R]] = {}

    def __len__(self) -> int:
        return len(self._pending)

    def submit(self, source: bytes, request: R, now_ms: int) -> AdminError | None:
        """Keep a request until its reply is due. Return an error if there are too many."""
        if len(self._pending) >= self.limit:
            return AdminError(request.id, "Overloaded", f"too many {self.kind} are pending", EFFECT_NONE)
        self._pending[source, request.id] = PendingRequest(request, now_ms)
        return None

    def fail_all(self, what: str) -> list[tuple[bytes, AdminReply]]:
        """Drop all pending requests, and return an Unavailable error with the text `what` for each sender.

        Their effect is unknown, because the next leader may or may not complete them.
        """
        errors: list[tuple[bytes, AdminReply]] = [
            (source, AdminError(number, "Unavailable", what, EFFECT_UNKNOWN)) for source, number in self._pending
        ]
        self._pending.clear()
        return errors

    def replies(self, now_ms: int) -> list[tuple[bytes, AdminReply]]:
        """Remove the requests that are done, refused or timed out, and return their replies with the senders."""
        due: list[tuple[bytes, AdminReply]] = []
        for (source, number), pending in list(self._pending.items()):
            reply = self._result(pending, now_ms)
            if reply is not None:
                due.append((source, reply))
                del self._pending[source, number]
        return due

    def _result(self, pending: PendingRequest[R], now_ms: int) -> AdminReply | None:
        """Return the reply to one request. None: it is not due."""
        raise NotImplementedError
