"""Computes the `operationTime` and `$clusterTime` of replies, and the names of snapshots.

A change stream that starts at the `operationTime` of a reply must not miss a write that the command did not see. So the
gateway chooses a time before the command runs, and its client passes that time on with each request. A shard that has
answered gives no further commit an earlier time. The reply to a write has the time of its first commit instead.

A reply from a transaction, snapshot or cursor can show older data, so it has a time at which no stream can begin.
"""

import struct
from collections.abc import Iterable, Mapping
from math import inf
from typing import Any, Final, cast

import bson
from bson import Int64, Timestamp

from zkv.core.client.request import WRITE, CommitRequest, KeyRequest, ReplyInfo, Request
from zkv.core.client.seen_time import SeenTime
from zkv.core.client.steps import Steps, Together
from zkv.core.commit_times import EARLIEST, SPACING, time_at, wall_ms_at
from zkv.core.shard.commands import Put
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.changes.cluster_time import (
    CLUSTER_MARGIN_MS,
    GATEWAY_MARGIN_MS,
    OF_CLUSTER,
    OF_GATEWAY,
    OF_READ,
    Clock,
    is_commit_time,
    marked,
    reading_time,
    stamp_of,
    timestamp_of,
)
from zkv.documents.store.changes.inexact_times import GATEWAY_TAGS
from zkv.documents.store.layout.keys import CATALOGUE_NAMES, is_in_bucket
from zkv.gateway.mongo.raw_replies import RawDocument
from zkv.net import machine

_TIME: Final = struct.Struct("<Q")
_SIGNED: Final = bson.encode({"clusterTime": Timestamp(1, 1), "signature": {"hash": bytes(20), "keyId": Int64(0)}})
_BEFORE_TIME, _AFTER_TIME = _SIGNED.split(_TIME.pack(1 << 32 | 1))
_TAGS: Final = 8_190  # of gateways, in the names of their snapshots


class CommandTime:
    """The `operationTime` of one command. For a write, `before_request` makes it the time of its first commit.

    `earlier` is the gateway's last inexact time before the command.
    """

    __slots__ = ("_is_final", "earlier", "time")

    def __init__(self, time: int, earlier: int = 0) -> None:
        self.earlier = earlier
        self.time = time
        self._is_final = time % SPACING != OF_READ

    def before_request(self, request: Request[Any]) -> None:
        """Note the command's next request. After a pause, another command can have committed the write of this one."""
        if self._is_final or causes_no_event(request):
            return
        self._is_final = True
        if isinstance(request, KeyRequest | CommitRequest):
            convert = request.convert

            def with_time(results: Any, reply: ReplyInfo) -> object:
                self.time = reply.time or self.time
                return convert(results, reply)

            request.convert = with_time


def causes_no_event(request: Request[Any]) -> bool:
    """Whether the request surely writes no row of a collection."""
    if isinstance(request, KeyRequest):
        return request.kind != WRITE or not is_in_bucket(cast(Put, request.items[0]).key)
    return isinstance(request, Together) and all(map(causes_no_event, request.requests))


def sent_time(given: object) -> int:
    """Return the time in the `$clusterTime` of a command, or 0."""
    if isinstance(given, Mapping) and isinstance(sent := given.get("clusterTime"), Timestamp):
        return stamp_of(sent)
    return 0


def time_fields(cluster: int, operation: int) -> Mapping[str, Any]:
    """Return the fields of a reply with these times."""
    signed = RawDocument(_BEFORE_TIME + _TIME.pack(cluster) + _AFTER_TIME)
    return {"$clusterTime": signed, "operationTime": timestamp_of(operation)}


class ReplyTimes:
    """Gives the times of one gateway. `seen` is that of its client, and `number` its random number."""

    def __init__(self, seen: SeenTime, number: int, clock: Clock) -> None:
        seen.on_commits = clock.own_commits.add
        self._own = clock.own_commits
        self._inexact = clock.inexact
        self._seen = seen
        self._number = number
        self._tag = number % _TAGS
        self._inexact.tag = self._tag % GATEWAY_TAGS
        self._last_name = 0
        self._offset_ms = -inf  # the cluster's time is at least this far ahead of the monotonic clock

    def start(self, given: object, mark: int, *, only_reads: bool = False) -> CommandTime:
        """Return the time of a command that begins now, after its `given` `$clusterTime`, or 0 if there is none.

        The time advances while the gateway is idle, but neither a wrong clock nor a driver can move it far ahead.
        If another gateway may not follow it, the client's next write can be earlier. A command that `only_reads`
        promises nothing about that write, so its time stays exact.
        """
        seen, now_ms, monotonic_ms = self._seen.highest, machine.wall_s() * 1_000, machine.monotonic_s() * 1_000
        if seen <= EARLIEST:
            return CommandTime(0)
        self._offset_ms = max(self._offset_ms, wall_ms_at(seen) - monotonic_ms)
        time = max(seen, time_at(int(min(now_ms, monotonic_ms + self._offset_ms))))
        sent = sent_time(given)
        is_passed_on = (sent >> 32) * 1_000 < now_ms + CLUSTER_MARGIN_MS // 2  # or the driver passes on `sent` instead
        if is_passed_on:
            time = max(time, sent)
        is_followed = is_passed_on and (time >> 32) * 1_000 <= now_ms + GATEWAY_MARGIN_MS // 2
        if not is_followed and not only_reads:
            mark = OF_CLUSTER
        time = marked(time, mark) if mark == OF_READ else self._inexact.tagged(time, mark)
        self._seen.follow(time)
        return CommandTime(time, self._inexact.last)

    def fields(self, time: int, earlier: int = 0) -> Mapping[str, Any]:
        """Return `$clusterTime` and `operationTime` for a reply. `time` is 0 if no stream may begin at the reply.

        Nodes ignore a time that is too far ahead. So only its tag makes a time later than those of the nodes.
        """
        seen = self._seen.received
        if seen > EARLIEST:
            reached, latest = marked(seen, OF_CLUSTER), self._inexact.give(seen, OF_CLUSTER)
        else:
            reached = latest = reading_time(int(machine.wall_s() * 1_000))
        if time > reached:
            time = self._inexact.tagged(seen, OF_GATEWAY) if time % SPACING == OF_GATEWAY else latest
        elif time <= self._seen.unpromised and not is_commit_time(time):  # rule 96
            time = 0
        if time % SPACING == OF_CLUSTER and earlier < self._inexact.floor:  # it may have read before a stream opened
            time = min(earlier, latest)
        self._own.add((time, latest))
        return time_fields(latest, time or min(latest, reading_time(wall_ms_at(latest))))

    def name_snapshot(self) -> Steps[Timestamp]:
        """Return a time of a read that no other snapshot of any running gateway has."""
        wanted = self._seen.read_time
        if wanted > self._seen.received:  # any reply shows whether the nodes follow that time
            yield from read_rows([CATALOGUE_NAMES])
        seen = self._seen.received
        latest = max(self._last_name, seen if seen > EARLIEST else time_at(int(machine.wall_s() * 1_000)))
        self._last_name = ((latest // SPACING // _TAGS + 1) * _TAGS + self._tag) * SPACING + OF_READ
        if seen <= EARLIEST or seen < wanted:
            self._last_name = self._inexact.give(self._last_name, OF_CLUSTER)
            return timestamp_of(self._last_name)
        self._seen.follow(self._last_name + SPACING)  # so that no later reply has the same time
        return timestamp_of(self._last_name)

    def avoid_gateways(self, numbers: Iterable[int]) -> None:
        """Change the tag if another gateway has chosen it with one of these numbers."""
        taken = {one % _TAGS % GATEWAY_TAGS for one in numbers}
        number = self._number // _TAGS  # random: the other can change too
        while self._tag % GATEWAY_TAGS in taken and len(taken) < GATEWAY_TAGS:
            self._tag, number = number % _TAGS, number + 1
        self._inexact.tag = self._tag % GATEWAY_TAGS
