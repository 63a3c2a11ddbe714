"""Lets small requests wait briefly for the reply to the last frame to their node, so that they share the next frame.

If a client sends to several nodes, each reply releases only a few new requests for each node. Without the gate, these
would leave in ever smaller frames. The rule resembles Nagle's algorithm, with a time limit.
"""

from typing import Final

from zkv.core.client.attempts import NEVER, Attempt
from zkv.core.client.request import WRITE

HOLD_MS: Final = 10  # the longest wait, unless the node is overloaded
HOLD_MS_MAX: Final = 50  # the longest wait for an overloaded node

_Route = tuple[str, int]  # address and kind: a read does not wait for the flush of a write


class _Frame:
    """The attempts of one kind that left for one node in one turn."""

    __slots__ = ("attempts", "hold_until_ms", "turn")

    def __init__(self, turn: int, hold_until_ms: int) -> None:
        self.turn = turn
        self.hold_until_ms = hold_until_ms
        self.attempts: list[int] = []


class FrameGate:
    """Decides whether new requests for a node wait for the reply to its last frame.

    It remembers the last frame for each node and kind of request. A frame is under way until the first reply to one of
    its attempts, so one slow shard does not delay the others. `next_ms` is when a held request must leave, or NEVER.
    """

    def __init__(self, in_flight: dict[int, Attempt]) -> None:
        self._in_flight = in_flight
        self._frames: dict[_Route, _Frame] = {}
        self._turn = 0
        self.next_ms = NEVER

    def begin_turn(self) -> None:
        """Begin a new turn: later attempts count as a new frame, and `next_ms` is reset until `holds` sets it."""
        self._turn += 1
        self.next_ms = NEVER

    def holds(self, address: str, kind: int, now_ms: int) -> bool:
        """Whether new requests of this kind for this node must wait, as a frame of an earlier turn is under way.

        If so, `next_ms` is lowered to the end of the wait. Reads do not wait if no other node has reads under way,
        because a second frame keeps the only node busy. Writes wait even then: the replies to reads would release them
        a few at a time, and each frame costs a flush.
        """
        route = (address, kind)
        if not self._is_under_way(route, now_ms) or self._frames[route].turn == self._turn:
            return False
        if kind != WRITE:
            others = [other for other in self._frames if other[1] == kind and other[0] != address]
            if not any(self._is_under_way(other, now_ms) for other in others):
                return False
        self.next_ms = min(self.next_ms, self._frames[route].hold_until_ms)
        return True

    def sent(self, attempt: Attempt, queueing_ms: float) -> None:
        """Record an attempt that leaves in this turn. `queueing_ms` is how long requests wait in the node's queues.

        A busy node gets a longer hold: requests that would only wait there can as well wait here and share a frame.
        """
        route = (attempt.address, attempt.kind)
        frame = self._frames.get(route)
        if frame is None or frame.turn != self._turn:
            hold_ms = min(max(HOLD_MS, int(queueing_ms)), HOLD_MS_MAX)
            frame = self._frames[route] = _Frame(self._turn, attempt.sent_ms + hold_ms)
        frame.attempts.append(attempt.id)

    def _is_under_way(self, route: _Route, now_ms: int) -> bool:
        frame = self._frames.get(route)
        if frame is None:
            return False
        if now_ms < frame.hold_until_ms and all(map(self._in_flight.__contains__, frame.attempts)):
            return True
        del self._frames[route]
        return False
