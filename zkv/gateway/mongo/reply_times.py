"""Computes the `operationTime` and `$clusterTime` of replies.

A change stream that starts at the `operationTime` of a reply must not miss a write that the command did not see. A
write gets its stamp (its timestamp) before it commits, so the gateway's latest stamp would be too late. Instead, the
time comes from the first stamp issued since the oldest write began that was still in progress when the command started.
Drivers send the latest time that they have seen with each command, and its writes get later stamps.

The reply to a write carries that first stamp. Other replies carry the time of a read, which `changes/clock.py` of the
document store explains. A reply from a transaction, snapshot or cursor can show older data, so it carries a time at
which no stream can begin.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import bson
from bson import Int64, Timestamp

from zkv.documents.store.changes.clock import NO_TAG, Clock, Moment, reading_time, stamp_of, time_of_read, timestamp_of
from zkv.gateway.mongo.raw_replies import RawDocument
from zkv.net import machine

_SIGNATURE: Final = {"hash": bytes(20), "keyId": Int64(0)}
_WRITES: Final = frozenset(("insert", "update", "delete", "findAndModify", "commitTransaction"))


class ReplyTimes:
    """Tracks the writes that one gateway has in progress, and derives the times of its replies from them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._writes: dict[object, Moment] = {}  # the commands in progress, the oldest first

    def since(self) -> Moment:
        """Return the clock's moment at the start of the oldest write in progress, or the present one.

        Every write of this gateway that a command starting now can miss gets its stamp after that moment.
        """
        return next(iter(self._writes.values())) if self._writes else self._clock.now

    def begin_write(self, call: object, command: Mapping[str, Any]) -> None:
        """Register a command that may write, and advance the clock to the `$clusterTime` that it has sent."""
        self._writes[call] = self._clock.now
        given = command.get("$clusterTime") if self._clock.is_wanted else None
        if isinstance(given, Mapping) and isinstance(seen := given.get("clusterTime"), Timestamp):
            self._clock.follow(stamp_of(seen), int(machine.wall_s() * 1_000))

    def end(self, call: object) -> None:
        """Note that a command of any kind has ended."""
        self._writes.pop(call, None)

    def fields(self, command: str, since: Moment | None, has_others: bool) -> Mapping[str, Any]:
        """Return the times of a reply. `has_others` says whether this gateway knows of other gateways.

        `since` is the result of that method at the start of the command, or None if the command continues a
        transaction, a snapshot or a cursor.
        """
        clock, now_s = self._clock, machine.wall_s()
        if since is None:
            return _fields(int(now_s), clock.last, reading_time(int(now_s * 1_000)))
        if since.stamp and command in _WRITES:
            return _fields(int(now_s), clock.last, since.stamp)
        if has_others:  # to the millisecond, so that a stream one increment later leaves out their earlier writes
            return _fields_of_read(int(now_s * 1_000), clock.last, since.stamp, NO_TAG)
        return _fields_of_read(int(now_s) * 1_000, clock.last, since.stamp, clock.tag)


@lru_cache(maxsize=1)
def _fields_of_read(now_ms: int, last: int, first: int, tag: int) -> Mapping[str, Any]:
    return _fields(now_ms // 1_000, last, time_of_read(tag, first, last, now_ms))


def _fields(now_s: int, last: int, operation: int) -> Mapping[str, Any]:
    now = max(Timestamp(now_s, 1), timestamp_of(max(last, operation)))
    cluster_time = RawDocument(bson.encode({"clusterTime": now, "signature": _SIGNATURE}))
    return {"$clusterTime": cluster_time, "operationTime": timestamp_of(operation)}
