"""Reads one page of a shard's changes, as of its last finished turn."""

from zkv import limits
from zkv.core.formats import apps
from zkv.core.formats.documents import is_of_documents
from zkv.core.shard.changefeed.messages import CausedChanges, Changes, ReadCauses, ReadChanges
from zkv.core.shard.changefeed.records import StoredChange, position_of, unpack_change, version_at
from zkv.core.shard.changefeed.selection import Selection
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.state_machine import ShardStateMachine


def common_range(machine: ShardStateMachine, group: ReadChanges) -> tuple[bytes, bytes]:
    """The partition keys [start, end) of the request that the shard has."""
    own = machine.descriptor
    return max(own.start, group.start), min(filter(None, (own.end, group.end)), default=b"")


def wants_apps(group: ReadChanges) -> bool:
    """Whether the request can return app rows, if it reads the table `documents`."""
    return not isinstance(group, ReadTimedChanges) and group.prefix[apps.DIGITS : apps.DIGITS + 1] in (b"", b".")


def read_changes(
    machine: ShardStateMachine, group: ReadChanges, position: bytes, selection: Selection | None = None
) -> Changes:
    """The reply with the next changes from `position` on. `selection` is given if the index can find them."""
    found: list[tuple[bytes, int, StoredValue | None]] = []
    causes = bytearray()
    changes, position = scan_page(machine, group, *common_range(machine, group), position, selection)
    for change in changes:
        key = machine.user(change.key)
        if key.startswith(group.prefix):
            found.append((key, change.version, change.value))
            causes.append(change.cause)
    if isinstance(group, ReadCauses) and any(causes):
        return CausedChanges(group.id, tuple(found), position, bytes(causes))
    return Changes(group.id, tuple(found), position)


def scan_page(
    machine: ShardStateMachine,
    group: ReadChanges,
    start: bytes,
    end: bytes,
    position: bytes,
    selection: Selection | None = None,
) -> tuple[list[StoredChange], bytes]:
    """The next changes of the partition keys [start, end), and the position after them, which is in no atomic batch.

    With a `selection`, they are only those of its keys. The new position shows no key.
    """
    present, history = position_of(machine.counter + 1), machine.history
    if position == present:
        return [], position
    position = max(position, position_of(min([part.dropped for part in history.parts]) + 1)) if selection else position
    if selection is not None and history.index is not None and history.index.after < version_at(position):
        kept = history.read_indexed(selection, position)
    else:
        kept = history.read(machine.descriptor.start, machine.descriptor.end, position, with_apps=wants_apps(group))
    found: list[StoredChange] = []
    size = last = 0
    is_full = False
    position = present
    for count, (engine_key, stored) in enumerate(kept, 1):
        change = unpack_change(engine_key[SPACE_BYTES:], stored)
        if is_full and change.version > last:
            position = position_of(change.version)
            break
        size += len(engine_key) + (change.value.size if isinstance(change.value, LargeValue) else len(stored))
        if not is_full:
            last = max(last, change.last)
            is_full = count >= limits.SCAN_PAGE_ROWS_MAX or size >= limits.SCAN_PAGE_BYTES_MAX
        if start <= change.key and (not end or change.key < end) and not change.is_only_ttl:
            found.append(change)
    if selection is not None:
        found = [change for change in found if selection.has(change.key)]
    if isinstance(group, ReadTimedChanges) and history.tenant_parts:
        found = [change for change in found if is_of_documents(change.key)]
    elif isinstance(group, ReadTimedChanges):
        found = [change for change in found if not apps.kind_of(change.key)]
    return found, position
