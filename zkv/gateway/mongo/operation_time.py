"""Computes the `operationTime` and `$clusterTime` of replies.

A change stream that starts at the `operationTime` of a reply must not miss a write that the command did not see. A
write gets its stamp (its timestamp) before it commits, so the gateway's latest stamp would be too late. Instead, the
time comes from the first stamp issued since the oldest write began that was still in progress when the command started.
Drivers send the latest time that they have seen with each command, and its writes get later stamps.

The reply to a write carries that first stamp. Other replies carry the time of a read, which `changes/cluster_time.py`
of the document store explains. A reply from a transaction, snapshot or cursor can show older data, so it carries a time
at which no stream can begin.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import bson
from bson import Int64, Timestamp

from zkv.documents.store.changes.cluster_time import (
    Clock,
    Moment,
    reading_time,
    stamp_of,
    time_of_cluster,
    time_of_read,
    timestamp_of,
    wall_ms,
)
from zkv.gateway.mongo.raw_replies import RawDocument
from zkv.net import machine

_SIGNATURE: Final = {"hash": bytes(20), "keyId": Int64(0)}
_AHEAD_MS_MAX: Final = 4_000  # with the largest lag that goes unnoticed, this stays below SKEW_MS_MAX
_WRITES: Final = frozenset(("insert", "update", "delete", "findAndModify", "commitTransaction"))

# The moment after which all writes get their stamps that a command may miss, and the command's time as a read. That
# time is taken before the command runs, because other gateways can write and store checkpoints until its reply.
Start = tuple[Moment, int]


class ReplyTimes:
    """Tracks the writes that one gateway has in progress, and derives the times of its replies from them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._writes: dict[object, Moment] = {}  # the commands in progress, the oldest first
        self._unordered: Moment | None = None  # when the last write began whose `$clusterTime` was too far ahead
        self._has_unknown_write = False  # whether a write of a command that has ended can still commit

    def start(self, has_others: bool) -> Start:
        """Return the Start of a command that begins now, from which `fields` later computes its reply's times.

        `has_others` says whether other gateways can be running.
        """
        clock, now_ms = self._clock, int(machine.wall_s() * 1_000)
        since = next(iter(self._writes.values())) if self._writes else clock.now
        if has_others or self._has_unknown_write:
            time = time_of_read(clock.plain_tag(), since.stamp, clock.last, now_ms)
        else:
            plain = clock.plain_tag()
            tag = clock.claim_tag() if plain == clock.unused_tag else plain
            time = time_of_read(tag, since.stamp, clock.last, now_ms - now_ms % 1_000)
        clock.has_others, clock.highest_ms = has_others, max(clock.highest_ms, now_ms)
        clock.last = max(clock.last, time)  # later writes stay later if the machine's clock is set back
        return since, time

    def begin_write(self, call: object, command: Mapping[str, Any]) -> None:
        """Register a command that may write, until `end`.

        If stamps are wanted (`Clock.is_wanted`), also let the clock follow the `$clusterTime` that the command has
        sent.
        """
        self._writes[call] = self._clock.now
        given = command.get("$clusterTime") if self._clock.is_wanted else None
        if isinstance(given, Mapping) and isinstance(seen := given.get("clusterTime"), Timestamp):
            has_followed = self._clock.follow(stamp_of(seen), int(machine.wall_s() * 1_000))
            if not has_followed:
                self._unordered = self._clock.now

    def may_commit_later(self, call: object) -> None:
        """Note that a request of this command has ended without a result, so that its write can outlast the command.

        All later reads get times that are exact for no process, as if another gateway had that write in progress.
        """
        if call in self._writes:
            self._has_unknown_write = True

    def end(self, call: object) -> None:
        """Stop tracking the command as a write in progress. This does nothing for a command that is no write."""
        self._writes.pop(call, None)

    def fields(self, command: str, start: Start | None) -> Mapping[str, Any]:
        """Return the fields `$clusterTime` and `operationTime` for the reply to the command with this name.

        `start` is None if the command continues a transaction, snapshot or cursor, or repeats a stored outcome.
        """
        clock, now_s = self._clock, int(machine.wall_s())
        if start is None:
            time = reading_time(now_s * 1_000)
        else:
            since, time = start
            if since.stamp and command in _WRITES and self._can_be_followed(since.stamp, now_s):
                time = since.stamp
        return _fields(clock.tag, now_s, clock.last, time)

    def _can_be_followed(self, stamp: int, now_s: int) -> bool:
        """Return whether the client's next write gets a later stamp than this one, even in a gateway that lags.

        If not, the reply has the time of a read, from which a stream includes the recent writes of other gateways.
        """
        if self._unordered and not 0 < self._unordered.stamp < stamp:
            return False
        return wall_ms(stamp) < now_s * 1_000 + _AHEAD_MS_MAX


@lru_cache(maxsize=1)
def _fields(tag: int, now_s: int, last: int, operation: int) -> Mapping[str, Any]:
    now = timestamp_of(time_of_cluster(tag, max(last, operation), now_s * 1_000))
    cluster_time = RawDocument(bson.encode({"clusterTime": now, "signature": _SIGNATURE}))
    return {"$clusterTime": cluster_time, "operationTime": timestamp_of(operation)}
