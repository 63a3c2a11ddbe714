"""Writes the rows and the shard clocks of a point to a standby. Each of these steps can be repeated.

The clocks of a standby stand still. Each point moves them as far as the clocks of the source have moved, and then
writes its rows with the TTLs that they had left. So an unchanged row ages exactly as it has in the source.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import batched
from typing import Any, Final

from zkv import limits
from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Header, Rows
from zkv.backup.gateway_reports import describes_gateway
from zkv.backup.points.segment import Point
from zkv.backup.standby.journal import Applying, Clocks, Copy, is_followed
from zkv.backup.standby.succession import elapsed, value_at, whole_ranges
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.block_writes import ordinary_puts
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.request import WRITE, AtomicRequest, Request
from zkv.core.client.scan import ScanWindow, page_request
from zkv.core.client.steps import Pause, Steps, Together, result_of
from zkv.core.client.transactions.snapshot_requests import covers_table
from zkv.core.shard.atomic_batch import RaiseClock
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import KeyRange, partition_key
from zkv.core.shardmap.slots import key_at, key_in_slot, slot_of
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, rows_to_restore
from zkv.errors import Unavailable, ZkvError

_SPLITS_AT_A_TIME: Final = 16
_MAP_TRIES: Final = 100
_MAP_PAUSE_S: Final = 0.1


def planned_clocks(present: Point, later: Copy) -> Steps[Clocks]:
    """Return the readings that the clocks must have at the later point, without moving them.

    A shard has one clock, so this splits it where the source's clocks have differed. A standby merges no shards.
    """
    aged, known = {}, dict(present.tables)
    for place, table in enumerate(later.tables):
        if later.point.tables[place][0] in known and (times := elapsed(present, later.point, place)) != [(b"", 0)]:
            aged[table] = times
    splits: list[Request[None]] = []
    for table, times in aged.items():
        starts = {info.start for info in (yield from _shards(table.name))}
        splits += [_split(table, start) for start, _ in times if start not in starts]
    for some in batched(splits, _SPLITS_AT_A_TIME, strict=False):
        yield from _all(some)
    clocks: Clocks = {}
    for table, times in aged.items():
        readings = yield from _raise_clocks(table.name, lambda start: 0)
        assert all(start in readings for start, _ in times)
        clocks[table.name] = [(start, clock_ms + value_at(times, start)) for start, clock_ms in readings.items()]
    return clocks


def write_point(begun: Applying, header: Header, contents: Iterable[Content]) -> Steps[None]:
    """Move the clocks, empty the ranges for which the segment has all rows, and write the segment."""
    for table, (_, shards) in zip(begun.copy.tables, begun.copy.point.tables, strict=True):
        if (clocks := begun.clocks.get(table.name)) is not None:
            yield from _raise_clocks(table.name, partial(value_at, clocks))
        for keys in whole_ranges(shards):
            yield from _clear(table.name, keys)
    yield from _write_rows(header, contents)


def _split(table: ArchivedTable, start: bytes) -> Request[None]:
    if table.partitioner == Partitioner.HASH:
        return admin.split_table(table.name, key_in_slot(slot_of(start)))
    if table.delimiter and group_start(start, table.delimiter) != start:
        return admin.cut_group(table.name, start)
    return admin.split_table(table.name, start)


def _raise_clocks(table: str, clock_at: Callable[[bytes], int]) -> Steps[dict[bytes, int]]:
    """Raise each clock of a table to the reading for its shard's start, and return the readings by these starts."""
    done: dict[bytes, int] = {}
    while (shards := (yield from _shards(table))) and [info.start for info in shards] != list(done):
        readings = yield from _all([_raise_clock(table, key_at(info), clock_at(info.start)) for info in shards])
        done = dict(zip([info.start for info in shards], readings, strict=True))  # the replies can reveal a split
    return done


def _raise_clock(table: str, key: bytes, clock_ms: int) -> AtomicRequest[object]:
    operation = (RaiseClock(key, clock_ms),)
    return AtomicRequest(WRITE, table, MAJORITY, operation, lambda raw, _: raw, len(key) + OPERATION_BYTES)


def _shards(name: str) -> Steps[list[ShardDescriptor]]:
    for _ in range(_MAP_TRIES):
        shard_map = yield from result_of(admin.shard_map())
        table = next((info.table for info in shard_map.tables if info.name == name), None)
        shards = sorted([info for info in shard_map.shards if info.table == table], key=lambda info: info.start)
        if covers_table(shards):
            return shards
        yield Pause(_MAP_PAUSE_S)
    raise Unavailable(f"the map lacks a shard of the table {name}", advice="see `zkv health`")


def _clear(table: str, keys: KeyRange) -> Steps[None]:
    """Delete the rows in a range of partition keys."""
    position: bytes | None = keys[0]
    while position is not None and (not keys[1] or position < keys[1]):
        request = page_request(table, ScanWindow(b"", b"", b"", limits.SCAN_PAGE_ROWS_MAX, False, position))
        request.keeps_headers = True
        page = yield from result_of(request)
        found = [row[0] for row in page.rows if not keys[1] or partition_key(page.partitioner, row[0]) < keys[1]]
        if found:
            yield ops.mdelete(found, table=table)
        position = page.position


def _write_rows(header: Header, contents: Iterable[Content]) -> Steps[None]:
    """Write and delete the rows of a segment, which has each key once."""
    upload = None
    for piece in contents:
        table = header.tables[piece.table]
        if not is_followed(table.name):
            continue
        if isinstance(piece, Rows):
            deleted = [row.key for row in piece.rows if not row.version]
            puts = ordinary_puts(table.name, restored(table, [row for row in piece.rows if row.version]))
            yield from _all([*puts, ops.mdelete(deleted, table=table.name)] if deleted else puts)
            continue
        row = piece.row
        if upload is None or not piece.start:
            upload = Upload(row.key, table=table.name)
        yield from upload.write(row.value)
        if piece.is_last:
            yield ops.put(row.key, (yield from upload.finish()), table=table.name, ttl_s=row.ttl_ms / 1_000 or None)


def restored(table: ArchivedTable, rows: Iterable[ArchivedRow]) -> list[SavedRow]:
    """Return the rows as a restore stores them: without those about the source's gateways and changefeeds."""
    kept = [SavedRow(row.key, row.value, row.ttl_ms) for row in rows if not describes_gateway(table, row)]
    last = {row for row in kept if table.delimiter and is_restored_last(table.name, row.key)}
    return [row for row in kept if row not in last] + rows_to_restore(last) if last else kept


def _all(requests: Sequence[Request[Any]]) -> Steps[list[Any]]:
    results: list[Any] = (yield Together(requests)) if requests else []
    for result in results:
        if isinstance(result, ZkvError):
            raise result
    return results
