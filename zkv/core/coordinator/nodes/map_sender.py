"""Sends the whole shard map to nodes and clients, with a limit of bytes for each turn.

Encoding a full map takes tens of milliseconds, so many requests in one turn would cost the coordinator its leadership.
"""

from collections.abc import Callable

from zkv import limits
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.message import Message
from zkv.core.shardmap.messages import MapSnapshot

MakeReply = Callable[[MapSnapshot], Message]


class MapSender:
    """The replies that wait for a later turn, at most one for each connection. They get the map of that turn."""

    def __init__(self, state: CoordinatorState) -> None:
        self._state = state
        self._waiting: dict[bytes, MakeReply] = {}
        self._sent_bytes = 0

    @property
    def is_busy(self) -> bool:
        """Whether replies wait for a later turn."""
        return bool(self._waiting)

    def clear(self) -> None:
        """Drop the waiting replies. Nodes and clients repeat their requests."""
        self._waiting.clear()

    def send(self, source: bytes, make: MakeReply) -> list[tuple[bytes, Message]]:
        """Queue a reply to `source`, which `make` builds from the map, and return the replies that fit this turn.

        The oldest replies come first, so the new one may have to wait. It is dropped if the queue is full.
        """
        if len(self._waiting) < limits.CONNECTIONS_MAX:
            self._waiting[source] = make
        return self._due()

    def begin_turn(self) -> list[tuple[bytes, Message]]:
        """Reset the count of sent bytes, and remove and return the waiting replies that fit the new turn."""
        self._sent_bytes = 0
        return self._due()

    def _due(self) -> list[tuple[bytes, Message]]:
        replies: list[tuple[bytes, Message]] = []
        while self._waiting and self._sent_bytes < limits.MAP_BYTES_PER_TURN:
            source = next(iter(self._waiting))
            replies.append((source, self._waiting.pop(source)(self._state.map.snapshot())))
            self._sent_bytes += self._state.map.bytes
        return replies
