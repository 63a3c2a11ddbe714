"""The replies to ReadTimedChanges: where a stream begins, and its changes with their commit times (rules 96 and 97)."""

from zkv.core.shard.changefeed.page import common_range, scan_page
from zkv.core.shard.changefeed.records import has_all, position_of
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges, TimedChanges
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.times.marks import Mark
from zkv.core.shardmap.partitioner import after_prefix


def wanted_range(machine: ShardStateMachine, group: ReadTimedChanges) -> tuple[bytes, bytes]:
    """Return the shard's keys [start, end) that the request wants. The keys of `documents` are partition keys."""
    start, end = common_range(machine, group)
    return max(start, group.prefix), _earliest(end, after_prefix(group.prefix))


def covered_range(machine: ShardStateMachine, group: ReadTimedChanges) -> tuple[bytes, bytes]:
    """Return the wanted keys that one reply covers.

    They end at the border of a merge while changes from before it are kept: each side had its own versions and times.
    """
    start, end = wanted_range(machine, group)
    borders = [part.start for part in machine.history.parts if part.start > start]
    return start, _earliest(end, *borders)


def seek(machine: ShardStateMachine, group: ReadTimedChanges, closed: int = 0) -> TimedChanges:
    """Return the last marked position before all changes from `group.since` on, or else the first one that is kept."""
    start, end = covered_range(machine, group)
    best = Mark(machine.counter, machine.times.last, start, end)
    for mark in sorted(machine.times.marks if group.since else (), reverse=True):
        if best.time < group.since:
            break
        if mark.has(start) and has_all(machine.history.parts, start, end, position_of(mark.version + 1)):
            best = mark
    resolved = machine.transactions.before_all(machine.transactions.writers_in(start, end), closed)
    resolved = min(resolved, group.until, machine.times.late.earliest_after(group.until) - 1)
    return TimedChanges(group.id, (), position_of(best.version + 1), _earliest(end, best.end), (), resolved, best.time)


def read_timed_changes(
    machine: ShardStateMachine, group: ReadTimedChanges, position: bytes, closed: int
) -> TimedChanges:
    """Return the next changes from `position` on. No further entry gives their keys a new time up to `closed`."""
    start, end = covered_range(machine, group)
    found, position = scan_page(machine, group, start, end, position)
    if position >= position_of(machine.counter + 1):
        resolved = machine.transactions.before_all(machine.transactions.writers_in(start, end), closed)
    else:
        resolved = max([change.resolved for change in found], default=0)
    commits = [change for change in found if change.value is not None or not change.cause]
    changes = tuple([(change.key, change.version, change.value) for change in commits])
    times = tuple([(change.time, change.last) for change in commits])
    return TimedChanges(group.id, changes, position, end, times, resolved)


def _earliest(*ends: bytes) -> bytes:
    return min(filter(None, ends), default=b"")
