"""Reads one page of a shard's changes, as of its last finished turn."""

from zkv import limits
from zkv.core.formats import apps
from zkv.core.shard.changefeed.messages import CausedChanges, Changes, ReadChanges
from zkv.core.shard.changefeed.records import position_after, position_of, unpack_change
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.read_groups import ReadCauses
from zkv.core.shard.state_machine import ShardStateMachine


def common_range(machine: ShardStateMachine, group: ReadChanges) -> tuple[bytes, bytes]:
    """The partition keys [start, end) of the request that the shard has."""
    own = machine.descriptor
    return max(own.start, group.start), min(filter(None, (own.end, group.end)), default=b"")


def wants_apps(group: ReadChanges) -> bool:
    """Whether the request can return app rows, if it reads the table `documents`."""
    return group.prefix[apps.DIGITS : apps.DIGITS + 1] in (b"", b".")


def read_changes(machine: ShardStateMachine, group: ReadChanges, position: bytes) -> Changes:
    """The next changes from `position` on. The page does not end within an atomic batch."""
    found: list[tuple[bytes, int, StoredValue | None]] = []
    causes = bytearray()
    start, end = common_range(machine, group)
    size = last = 0
    is_full = False
    kept = machine.history.read(machine.descriptor.start, machine.descriptor.end, position, with_apps=wants_apps(group))
    for count, (engine_key, stored) in enumerate(kept, 1):
        change = unpack_change(engine_key[SPACE_BYTES:], stored)
        if is_full and change.version > last:
            break
        position = position_after(change.version, change.key)
        size += len(engine_key) + (change.value.size if isinstance(change.value, LargeValue) else len(stored))
        if not is_full:
            last = max(last, change.last)
            is_full = count >= limits.SCAN_PAGE_ROWS_MAX or size >= limits.SCAN_PAGE_BYTES_MAX
        if start <= change.key and (not end or change.key < end) and not change.is_only_ttl:
            key = machine.user(change.key)
            if key.startswith(group.prefix):
                found.append((key, change.version, change.value))
                causes.append(change.cause)
    else:
        position = position_of(machine.counter + 1)
    if isinstance(group, ReadCauses) and any(causes):
        return CausedChanges(group.id, tuple(found), position, bytes(causes))
    return Changes(group.id, tuple(found), position)
