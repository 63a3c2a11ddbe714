"""Pauses the transactions over several shards, so that a changefeed can begin between them (rule 32).

A pause only helps a start to end; no result depends on it. All feeds share one allowance for each shard and period.
The periods follow the cluster's time of day, so that all shards of a feed have a new allowance at the same moment.

The leader refuses the parts of such transactions, and their clients repeat them. A pause lasts for one round and a
margin that doubles. Once the allowance is used, further starts wait for the next period. If a new leader knows nothing
of a pause, the start only needs more rounds.
"""

from dataclasses import dataclass
from typing import Final

from zkv.core.shard.changefeed.messages import START_PAUSE_MS_MAX
from zkv.ids import ShardId

PERIOD_MS: Final = 2_000
_GAP_MS: Final = 200  # the end of a period has no pause, so that two allowances cannot form one long pause


@dataclass(slots=True)
class _Pause:
    period: int
    until_ms: int = 0
    allowance_ms: int = START_PAUSE_MS_MAX


class StartPauses:
    """The pauses of the shards that one node leads."""

    def __init__(self) -> None:
        self._pauses: dict[ShardId, _Pause] = {}

    def extend(self, shard: ShardId, pause_ms: int, now_ms: int, wall_ms: int) -> int:
        """Pause the shard for up to `pause_ms` from now. Return 0, or if it may not pause, the time until it may."""
        period, passed_ms = divmod(wall_ms, PERIOD_MS)
        if shard not in self._pauses or self._pauses[shard].period != period:
            self._pauses = {other: one for other, one in self._pauses.items() if one.period == period}
            self._pauses[shard] = _Pause(period)
        pause, left_ms = self._pauses[shard], self.left_ms(shard, now_ms)
        wanted_ms = min(pause_ms, PERIOD_MS - _GAP_MS - passed_ms)
        added_ms = min(max(wanted_ms - left_ms, 0), pause.allowance_ms)
        pause.allowance_ms -= added_ms
        pause.until_ms = now_ms + left_ms + added_ms
        return 0 if pause.until_ms > now_ms else PERIOD_MS - passed_ms

    def left_ms(self, shard: ShardId, now_ms: int) -> int:
        """Return how long the shard still refuses the parts of transactions."""
        return max(self._pauses[shard].until_ms - now_ms, 0) if shard in self._pauses else 0
