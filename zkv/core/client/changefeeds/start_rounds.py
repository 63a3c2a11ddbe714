"""Finds starting positions for a changefeed that divide no transaction (rule 32).

The client asks all watched shards in rounds. A shard confirms its position of the previous round unless it has applied
a part of a transaction since. From the third round on, the shards also pause such transactions.
"""

from typing import Final

from zkv.core.shard.changefeed.messages import START_PAUSE_MS_MAX
from zkv.ids import ShardId

ShardVersion = tuple[ShardId, int]  # with its range version, because a split or a merge outdates a position
_FIRST_MARGIN_MS: Final = 10


class StartRounds:
    """The rounds of one start. The requests of the present one send `earlier` and `pause_ms`."""

    def __init__(self, now_ms: int) -> None:
        self.earlier: dict[ShardVersion, bytes] = {}
        self.pause_ms = 0
        self._replies: list[tuple[ShardVersion, bytes]] = []
        self._began_ms = now_ms
        self._shortest_ms = START_PAUSE_MS_MAX
        self._margin_ms = _FIRST_MARGIN_MS

    def add(self, shard: ShardVersion, position: bytes) -> None:
        """Record a reply."""
        self._replies.append((shard, position))

    @property
    def is_last(self) -> bool:
        """After all replies of a round: whether the feed begins at their positions."""
        if len(self._replies) == 1:
            return True
        return all(self.earlier.get(shard) == position for shard, position in self._replies)

    def begin_next(self, now_ms: int) -> None:
        """Begin another round. Its pause should last until the requests of the following round arrive."""
        self._shortest_ms = min(self._shortest_ms, now_ms - self._began_ms)
        if self.earlier:
            self.pause_ms = min(self._shortest_ms + self._margin_ms, START_PAUSE_MS_MAX)
            self._margin_ms *= 2
        self.earlier = dict(self._replies)
        self._replies = []
        self._began_ms = now_ms
