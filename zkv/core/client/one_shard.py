"""Finds the one shard that can serve a whole request, for a shortcut. None means that the router must place it."""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter, itemgetter
from typing import Any, Final

from zkv.core.client.changefeeds.changefeed import ChangeWindow
from zkv.core.client.request import READ, SCAN, WATCH, WRITE, AtomicRequest, KeyRequest
from zkv.core.client.routes import Routes, TableRoutes
from zkv.core.client.scan import bounds, owner
from zkv.core.client.shard_lookup import extent
from zkv.core.client.transactions.reservation import ReserveCall
from zkv.core.client.transactions.reservation_groups import GROUP_KEYS_MAX, Wanted
from zkv.core.shard.atomic_batch import Append, AppendLarge, AppendUnique, AtomicOperation, CheckRange
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import hash_partition

KEYS_MAX: Final = GROUP_KEYS_MAX  # of one call, so that a reservation needs only one request group
_HASHED_KEYS_MAX: Final = 8  # more keys hardly ever share one of several shards of a hash table
_KEY: Final = attrgetter("key")
_FIRST: Final = itemgetter(0)
_SECOND: Final = itemgetter(1)


def shard_of(request: KeyRequest[Any], table: TableRoutes) -> ShardDescriptor | None:
    """Return the shard of a read of several keys, of the next page of a scan, of a refresh, or of an atomic batch."""
    items: Any = request.items
    if not 0 < len(items) <= KEYS_MAX:
        return None
    if request.kind == READ:
        return _owner_of_all(table, items, ())
    if request.kind == SCAN:
        low, high = bounds(items[0], table.partitioner)
        return None if high and low >= high else owner(table.shards, low, high, reverse=items[0].reverse)
    if request.kind == WATCH:
        return _shard_of_refresh(items[0], table)
    if request.kind == WRITE and type(request) is AtomicRequest and not request.is_part:
        return _shard_of_batch(items, table)
    return None


def shard_of_commit(items: Sequence[tuple[str, AtomicOperation]], routes: Routes) -> ShardDescriptor | None:
    """Return the shard that has all keys and ranges of a commit."""
    table = _only_table(items, routes)
    return None if table is None else _shard_of_batch([*map(_SECOND, items)], table)


def wanted_of(request: ReserveCall, routes: Routes) -> Wanted | None:
    """Return what a call for a reservation asks of its only shard. Only the router can extend a reservation."""
    if request.holding.keep_ms:
        return None
    rows = [*request.read, *request.written, *request.unreserved]
    named: list[Any] = [*rows, *request.ranges]
    table, ranges = _only_table(named, routes), [(start, end) for _, start, end in request.ranges]
    info = None if table is None else _owner_of_all(table, [*map(_SECOND, rows)], ranges)
    if info is None:
        return None
    wanted = Wanted(request, named[0][0], info)
    wanted.read += map(_SECOND, request.read)
    wanted.written += map(_SECOND, request.written)
    wanted.unreserved += map(_SECOND, request.unreserved)
    wanted.ranges = ranges
    return wanted


def _only_table(named: Sequence[Any], routes: Routes) -> TableRoutes | None:
    """Return the table whose name begins each of these tuples."""
    if len(named) > KEYS_MAX or len({*map(_FIRST, named)}) != 1:
        return None
    return routes.tables.get(named[0][0])


def _shard_of_refresh(window: ChangeWindow, table: TableRoutes) -> ShardDescriptor | None:
    """Other requests for changes can wait longer than an attempt. So can the first of a follower: it has no table."""
    if window.wanted is None or window.until:
        return None
    info = table.shards[bisect_right(table.starts, window.start) - 1]
    return None if info.table != window.table or b"" < info.end <= window.start else info


def _shard_of_batch(operations: Sequence[AtomicOperation], table: TableRoutes) -> ShardDescriptor | None:
    kinds = {*map(type, operations)}
    if Append in kinds or AppendLarge in kinds:  # the router checks its prefix
        return None
    if CheckRange not in kinds and AppendUnique not in kinds:
        return _owner_of_all(table, [*map(_KEY, operations)], ())
    if table.is_hashed:
        return None
    if not table.shards[0].end:
        return table.shards[0]
    return _owner_of_all(table, (), [extent(operation, Partitioner.RANGE) for operation in operations])


def _owner_of_all(
    table: TableRoutes, keys: Sequence[bytes], ranges: Sequence[tuple[bytes, bytes]]
) -> ShardDescriptor | None:
    """Return the shard with these user keys and ranges [start, end). An `end` of b"" means no end."""
    is_hashed, starts, shards = table
    if is_hashed and ranges:
        return None
    if not shards[0].end:
        return shards[0]
    if is_hashed:
        if len(keys) > _HASHED_KEYS_MAX:
            return None
        keys = [*map(hash_partition, keys)]
    if ranges:
        keys = [*keys, *map(_FIRST, ranges)]
    info = shards[bisect_right(starts, min(keys)) - 1]
    if info.end and (max(keys) >= info.end or (ranges and not all(b"" < end <= info.end for _, end in ranges))):
        return None
    return info
