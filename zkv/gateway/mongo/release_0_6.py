"""Gives replies the times of release 0.6.0, while a gateway or a node of that release runs.

Such a node gives no commit times, and such a gateway cannot begin a stream at one. Both releases can begin at a stamp
of a gateway's clock: see `change_streams.untimed.checkpoints` in the document store.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from bson import Timestamp

from zkv.core.client.request import Request
from zkv.core.client.seen_time import SeenTime
from zkv.core.client.steps import Steps
from zkv.core.commit_times import EARLIEST, wall_ms_at
from zkv.documents.store.change_streams.untimed.stamps import READ_BIT, tag_bits
from zkv.documents.store.changes.cluster_time import OF_READ, Clock, reading_time, timestamp_of
from zkv.gateway.mongo.operation_time import CommandTime, ReplyTimes, causes_no_event, sent_time, time_fields
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.net import machine

_FOLLOWED_MS_MAX: Final = 30_000  # a driver's time is ignored if it is further ahead
_AHEAD_MS_MAX: Final = 4_000  # all gateways follow a time that is no further ahead


class _StampTime(CommandTime):
    """The time of a read, which becomes that of a write if the command writes."""

    __slots__ = ()

    def before_request(self, request: Request[Any]) -> None:
        if not causes_no_event(request):
            self.time &= ~READ_BIT


class UpgradeTimes(ReplyTimes):
    """As `ReplyTimes`, but with stamps while the releases are mixed."""

    def __init__(self, seen: SeenTime, members: ReplicaSet, clock: Clock) -> None:
        super().__init__(seen, members.number, clock)
        clock.is_mixed = lambda: members.has_release_0_6 or seen.received == EARLIEST
        clock.tag = tag_bits(self._tag)
        self._clock = clock

    def start(self, given: object, mark: int) -> CommandTime:
        """Return the time of a command that begins now. Its writes get later stamps, also than the `given` time."""
        time, clock = super().start(given, mark), self._clock
        if not clock.is_mixed():
            return time
        now_ms, sent = _now_ms(), sent_time(given)
        if wall_ms_at(sent) <= now_ms + _FOLLOWED_MS_MAX:
            clock.last = max(clock.last, sent)
        if mark == OF_READ and wall_ms_at(max(clock.last, sent)) < now_ms + _AHEAD_MS_MAX:
            return _StampTime(clock.stamp(now_ms) | READ_BIT)
        return CommandTime(clock.stamp(now_ms, ticks=0) | READ_BIT)

    def fields(self, time: int, earlier: int = 0) -> Mapping[str, Any]:
        """Return `$clusterTime` and `operationTime` for a reply."""
        if not self._clock.is_mixed():
            return super().fields(time, earlier)
        now_ms = _now_ms()
        return time_fields(self._clock.stamp(now_ms, ticks=0) | READ_BIT, time or reading_time(now_ms))

    def name_snapshot(self) -> Steps[Timestamp]:
        """Return a time of a read that no other snapshot of any running gateway has."""
        if not self._clock.is_mixed():
            return (yield from super().name_snapshot())
        name = self._clock.stamp(_now_ms()) | READ_BIT
        self._clock.stamp(_now_ms())  # so that no reply has the same time
        return timestamp_of(name)

    def avoid_gateways(self, numbers: Iterable[int]) -> None:
        """Change the tag if another gateway has chosen it with one of these numbers."""
        super().avoid_gateways(numbers)
        self._clock.tag = tag_bits(self._tag)


def _now_ms() -> int:
    return int(machine.wall_s() * 1_000)
