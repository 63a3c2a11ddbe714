"""Finds the databases in which a collection was before a rename, because its kept changes can be from that time.

A rename leaves a row with the former name in each bucket, or in its root. That row outlasts the longest history.
"""

from collections.abc import Iterator
from typing import Final

from zkv.core.node.app_rights.stored_values import database_in
from zkv.core.shard.changefeed.selection import earliest, group_of
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.partitioner import after_prefix

_FORMER_NAME: Final = b"r"


def owners_since(machine: ShardStateMachine, collection: bytes, version: int) -> Iterator[str]:
    """Yield the former databases that this shard's rows record for the changes from this version on."""
    start = collection
    while (first := next(_rows(machine, start, after_prefix(collection)), None)) is not None:
        bucket = group_of(first[0])
        for _, stored in _rows(machine, bucket + _FORMER_NAME, after_prefix(bucket + _FORMER_NAME)):
            row, _ = unpack_row_with_ttl(stored)
            if row.version >= version and (database := _database(row.value)):
                yield database
        start = after_prefix(bucket)


def _rows(machine: ShardStateMachine, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    start, end = max(start, machine.descriptor.start), earliest(end, machine.descriptor.end)
    return machine.rows.in_range({}, start, end) if start < end else iter(())


def _database(name: bytes) -> str:
    try:
        return database_in(name)
    except ValueError:  # no rename has written it
        return ""
