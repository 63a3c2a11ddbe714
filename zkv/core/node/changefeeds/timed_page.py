"""The replies to ReadTimedChanges: where a stream begins, and its changes with their commit times (rules 96 and 97)."""

from zkv.core.formats import apps
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.changefeed.page import common_range, scan_page
from zkv.core.shard.changefeed.records import has_all, position_of
from zkv.core.shard.changefeed.selection import Selection, earliest
from zkv.core.shard.changefeed.timed_messages import (
    ReadSelectedChanges,
    ReadTimedChanges,
    SelectedChanges,
    TimedChanges,
    Wanted,
)
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.times.marks import Mark
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.partitioner import after_prefix


def wanted_range(machine: ShardStateMachine, group: ReadTimedChanges) -> tuple[bytes, bytes]:
    """Return the shard's keys [start, end) that the request wants. The keys of `documents` are partition keys."""
    start, end = common_range(machine, group)
    return max(start, group.prefix), earliest(end, after_prefix(group.prefix))


def covered_range(machine: ShardStateMachine, group: ReadTimedChanges) -> tuple[bytes, bytes]:
    """Return the wanted keys that one reply covers.

    They end at the border of a merge while changes from before it are kept: each side had its own versions and times.
    """
    start, end = wanted_range(machine, group)
    borders = [part.start for part in machine.history.parts if part.start > start]
    return start, earliest(end, *borders)


def wanted_by(group: ReadChanges) -> Wanted | None:
    """Return what the request of a refresh wants, or None for another request."""
    return group.wanted if isinstance(group, ReadSelectedChanges) else None


def needs_tenants(group: ReadTimedChanges) -> bool:
    """Whether the request is refused by a shard that would leave out the collections of tenants."""
    return isinstance(group, ReadSelectedChanges) or group.prefix.startswith(b".", apps.DIGITS)


def selection_of(machine: ShardStateMachine, group: ReadTimedChanges) -> Selection:
    """Return the keys that the reply covers."""
    (start, end), wanted = covered_range(machine, group), wanted_by(group)
    if wanted is None:
        return Selection((group.prefix,), start, end)
    return Selection(wanted.prefixes, start, end, wanted.kinds)


def writers_of(machine: ShardStateMachine, selection: Selection) -> set[TransactionId]:
    """Return the transactions that may have a prepared write to the selection."""
    if not machine.transactions.prepared:
        return set()
    return {writer for span in selection.spans() for writer in machine.transactions.writers_in(*span)}


def seek(machine: ShardStateMachine, group: ReadTimedChanges, closed: int = 0) -> TimedChanges:
    """Return the last marked position before all changes from `group.since` on, or else the first one that is kept."""
    start, end = covered_range(machine, group)
    best = Mark(machine.counter, machine.times.last, start, end)
    for mark in sorted(machine.times.marks if group.since else (), reverse=True):
        if best.time < group.since:
            break
        position, history = position_of(mark.version + 1), machine.history
        is_kept = mark.has(start) and has_all(history.parts, start, end, position)
        if is_kept and (not needs_tenants(group) or history.has_tenants(start, end, position)):
            best = mark
    resolved = machine.transactions.before_all(machine.transactions.writers_in(start, end), closed)
    resolved = min(resolved, group.until, machine.times.late.earliest_after(group.until) - 1)
    return TimedChanges(group.id, (), position_of(best.version + 1), earliest(end, best.end), (), resolved, best.time)


def read_timed_changes(
    machine: ShardStateMachine, group: ReadTimedChanges, position: bytes, closed: int
) -> TimedChanges:
    """Return the next changes from `position` on. No further entry gives their keys a new time up to `closed`."""
    selection = selection_of(machine, group)
    is_selective = bool(selection.prefixes[0])
    start, end = selection.start, selection.end
    found, position = scan_page(machine, group, start, end, position, selection if is_selective else None)
    has_more = position < position_of(machine.counter + 1)
    if has_more:
        resolved = max([change.resolved for change in found], default=0)
    else:
        resolved = machine.transactions.before_all(writers_of(machine, selection), closed)
    commits = [change for change in found if change.value is not None or not change.cause]
    changes = tuple([(change.key, change.version, change.value) for change in commits])
    times = tuple([(change.time, change.last) for change in commits])
    if wanted_by(group) is not None:
        return SelectedChanges(group.id, changes, position, end, times, resolved, 0, has_more)
    return TimedChanges(group.id, changes, position, end, times, resolved)
