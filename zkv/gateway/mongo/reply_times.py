"""The times that each reply has. A change stream that begins at `operationTime` must not miss a write.

A write gets its stamp before it commits. So the time of a reply is not the gateway's last stamp, but the first one
since the oldest write began that was in progress at the start of the command. Drivers send the latest time that they
have seen with each command, and the stamps of its writes are later.

A gateway does not know the writes in progress of other gateways. Beside those, a read has a time that says so.
A reply that can show an earlier moment than that of its command has a time at which no stream begins.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import bson
from bson import Int64, Timestamp

from zkv.documents.store.changes.clock import Clock, Moment, reading_time, stamp_of, timestamp_of, uncertain_time
from zkv.gateway.mongo.splicing import RawDocument
from zkv.net import machine

_SIGNATURE: Final = {"hash": bytes(20), "keyId": Int64(0)}
_WRITES: Final = frozenset(("insert", "update", "delete", "findAndModify", "commitTransaction"))


class ReplyTimes:
    """The times of one gateway."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._writes: dict[object, Moment] = {}  # the commands in progress, the oldest first

    def since(self) -> Moment:
        """For a command that begins: the moment after which all writes that it may not see get their stamps."""
        return next(iter(self._writes.values())) if self._writes else self._clock.now

    def since_beside_others(self, command: str) -> Moment:
        """As `since`, while other gateways run. The time of a write stays that of its event."""
        if command in _WRITES:
            return self.since()
        moment = Moment()
        moment.stamp = uncertain_time(int(machine.wall_s() * 1_000))
        return moment

    def unknown(self) -> Moment:
        """As `since`, for a command that continues a transaction, a snapshot or a cursor."""
        moment = Moment()
        moment.stamp = reading_time(int(machine.wall_s() * 1_000))
        return moment

    def begin_write(self, call: object, command: Mapping[str, Any]) -> None:
        """A command begins that can write."""
        self._writes[call] = self._clock.now
        given = command.get("$clusterTime") if self._clock.is_wanted else None
        if isinstance(given, Mapping) and isinstance(seen := given.get("clusterTime"), Timestamp):
            self._clock.follow(stamp_of(seen), int(machine.wall_s() * 1_000))

    def end(self, call: object) -> None:
        """Any command has ended."""
        self._writes.pop(call, None)

    def fields(self, since: Moment) -> Mapping[str, Any]:
        """The fields of a reply. `since`: the result of that method at the start of the command."""
        return _fields(int(machine.wall_s()), self._clock.last, since.stamp)


@lru_cache(maxsize=1)
def _fields(now_s: int, last: int, first: int) -> Mapping[str, Any]:
    now = max(Timestamp(now_s, 1), timestamp_of(last))
    cluster_time = RawDocument(bson.encode({"clusterTime": now, "signature": _SIGNATURE}))
    return {"$clusterTime": cluster_time, "operationTime": timestamp_of(first) if first else now}
