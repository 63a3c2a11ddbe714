"""Checks the commit times of shards, and the promises in their replies to change streams (rules 95 to 98)."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

from zkv.core.commit_times import wall_ms_at
from zkv.core.node.changefeeds.timed_page import wanted_by
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.selection import Selection
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges, TimedChanges
from zkv.ids import ShardId
from zkv.lab.sim.environment.world import InvariantViolation, World
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import Process

_ERROR_S_MAX: Final = 10.0  # of a node's time, unless several clocks are wrong


class _Page(NamedTuple):
    node: str
    at_us: int
    request: ReadTimedChanges
    reply: TimedChanges

    def covers(self, key: bytes) -> bool:
        end, wanted = self.reply.end, wanted_by(self.request)
        if wanted is not None and not Selection(wanted.prefixes, b"", b"", wanted.kinds).has(key):
            return False
        return key.startswith(self.request.prefix) and self.request.start <= key and (not end or key < end)


class CommitTimeChecker:
    """Observes the nodes of a run that neither drops nor restores the table of the documents.

    It knows the changes that any stream has read, so one stream should read them all. `processes` are all that have a
    time of day. The checks raise InvariantViolation.
    """

    def __init__(self, world: World, nodes: Sequence[SimNode], processes: Sequence[Process]) -> None:
        self._world = world
        self._processes = processes
        self._wrong_clocks: set[str] = set()
        self._requests: dict[tuple[bytes, int], ReadTimedChanges] = {}
        self._pages: list[_Page] = []
        self._lasts: dict[tuple[ShardId, int], int] = {}  # the time of each shard after an entry, by its index
        for node in nodes:
            node.observe = partial(self._on_frame, node.name)
            node.watch = partial(self._after_turn, node, node.watch)

    def _on_frame(self, node: str, client: bytes, frame: object) -> None:
        if isinstance(frame, RequestFrame):
            for group in frame.groups:
                if isinstance(group, ReadTimedChanges):
                    self._requests[client, group.id] = group
        elif isinstance(frame, ReplyFrame):
            for reply in frame.replies:
                if isinstance(reply, TimedChanges):
                    self._pages.append(_Page(node, self._world.now_us, self._requests[client, reply.id], reply))

    def _after_turn(self, node: SimNode, check_others: Callable[[], None]) -> None:
        check_others()
        self._wrong_clocks.update([one.name for one in self._processes if abs(one.clock.ahead_s) > 1])
        for hosted in node.host.hosted.values():
            if hosted.machine is not None and (last := hosted.machine.times.last):
                entry = (hosted.shard, hosted.replica.applied)
                if entry not in self._lasts:
                    self._check_time_of_day(hosted.shard, last)
                if self._lasts.setdefault(entry, last) != last:
                    raise InvariantViolation(f"shard {entry[0]}: the replicas' times differ after entry {entry[1]}")

    def _check_time_of_day(self, shard: ShardId, time: int) -> None:
        ahead_s = wall_ms_at(time) / 1_000 - self._world.wall_s()
        if ahead_s > _ERROR_S_MAX and len(self._wrong_clocks) <= 1:
            raise InvariantViolation(f"shard {shard}: its time is {ahead_s:.0f} s ahead, with at most one wrong clock")

    def check(self) -> dict[str, int]:
        """Compare all observations, and return how many there were of each kind."""
        for (before, earlier), (after, later) in pairwise(sorted(self._lasts.items())):
            if before[0] == after[0] and later < earlier:
                raise InvariantViolation(f"shard {after[0]}: its time has gone back by entry {after[1]}")
        changes = [(key, position_of(version, key), time) for (key, version), time in self._times_of_changes()]
        for page in self._pages:
            reply, is_seek = page.reply, not page.request.position
            for key, position, time in changes:
                is_before = position < reply.position
                if is_seek:
                    is_wrong = is_before and time > reply.kept_after
                else:
                    is_wrong = not is_before and 0 < time <= reply.resolved
                if is_wrong and page.covers(key):
                    promise = f"all changes after {reply.kept_after}" if is_before else f"none up to {reply.resolved}"
                    sender = f"shard {page.request.shard}: at {page.at_us} us, {page.node}"
                    raise InvariantViolation(f"{sender} has promised {promise}, but {position!r} has the time {time}")
        seeks = len([page for page in self._pages if not page.request.position])
        return {"times of changes": len(changes), "seeks": seeks, "resolved times": len(self._pages) - seeks}

    def _times_of_changes(self) -> list[tuple[tuple[bytes, int], int]]:
        """Return the time of each key and version. It must be the same in all pages, and rise with the versions."""
        times: dict[tuple[bytes, int], int] = {}
        for page in self._pages:
            for (key, version, _), (time, _) in zip(page.reply.changes, page.reply.times, strict=True):
                if times.setdefault((key, version), time) != time:
                    raise InvariantViolation(f"version {version} of {key!r} has two times")
        ordered = sorted(times.items())
        for (before, earlier), (after, later) in pairwise(ordered):
            if before[0] == after[0] and later < earlier:
                raise InvariantViolation(f"version {after[1]} of {after[0]!r} has an earlier time than {before[1]}")
        return ordered
