"""Describes the tables of a snapshot for a backup, and creates tables from such descriptions in a restore."""

import time
from collections.abc import Callable, Sequence
from secrets import randbits

import zkv
from zkv import limits
from zkv.backup.format import ArchivedTable, Header
from zkv.core.client import admin
from zkv.core.client.request import WRITE, AdminRequest, AtomicRequest, EndSession, Request
from zkv.core.client.transactions.open_snapshot import ShardPin
from zkv.core.protocol.messages import CreateTable
from zkv.core.shard.atomic_batch import RaiseVersion
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.recovery import COUNTER_STEP
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.core.shardmap.slots import key_at
from zkv.errors import Unavailable
from zkv.ids import ClientId

_VERSIONS_PER_S = 100_000  # more than one shard gives
_POLL_S = 0.1
_SHARDS_MAX = 4_096  # a backup records at most this many shards of a table


def archived_table(info: TableInfo, pins: Sequence[ShardPin]) -> ArchivedTable:
    """Return the description of a table for a backup's header: its options, and its shards as in `pins`.

    It describes fewer shards if a new table could not be created with so many.
    """
    is_range = info.partitioner == Partitioner.RANGE
    splits = tuple([pin.info.start for pin in pins[1:]]) if is_range else ()
    while sum(map(len, splits)) > limits.SPLIT_POINTS_BYTES_MAX or len(splits) >= _SHARDS_MAX:
        splits = splits[1::2]
    return ArchivedTable(
        info.name,
        info.partitioner,
        0 if info.replicas_grow else info.replicas,
        info.delimiter,
        0 if is_range else min(len(pins), _SHARDS_MAX),
        splits,
    )


def require_nodes(client: zkv.Client, tables: Sequence[ArchivedTable], timeout_s: float) -> None:
    """Wait until the cluster has enough nodes for the replicas of these tables. Raises Unavailable after `timeout_s`.

    A restore checks this first, because it could otherwise drop a table that it cannot create again.
    """
    end_s = time.monotonic() + timeout_s
    for table in tables:
        while (up := sum(node.accepts_replicas for node in client.shard_map().nodes)) < table.replicas:
            if time.monotonic() > end_s:
                what = f"the table {table.name} has {table.replicas} replicas, but only {up} nodes accept replicas"
                raise Unavailable(what, advice="start or add nodes", effect="none")
            time.sleep(_POLL_S)


def create_table(client: zkv.Client, table: ArchivedTable, timeout_s: float) -> None:
    """Create a table with its saved options and shards."""
    create_from(client, creation_of(table), table, timeout_s)


def creation_of(table: ArchivedTable) -> AdminRequest[None]:
    """Return the request that creates a table with its saved options, and the split points between key groups."""
    return admin.create_table(
        table.name,
        randbits(62),
        partitioner="range" if table.partitioner == Partitioner.RANGE else "hash",
        replicas=table.replicas or None,
        shards=table.shards or None,
        splits=sorted(set(table.splits).difference(_cuts(table))),
        delimiter=table.delimiter or None,
        is_restored=True,
    )


def _cuts(table: ArchivedTable) -> list[bytes]:
    return [key for key in table.splits if table.delimiter and group_start(key, table.delimiter) != key]


def create_from(client: zkv.Client, request: AdminRequest[None], table: ArchivedTable, timeout_s: float) -> None:
    """Send the request that creates a table. Then cut its key groups at the saved points."""
    assert isinstance(request.command, CreateTable)
    client.ask(request, timeout_s=timeout_s).result()
    for key in _cuts(table):
        client.ask(admin.cut_group(request.command.name, key), timeout_s=timeout_s).result()


def restored_version_floor(header: Header, now_s: int) -> int:
    """Return a version above all that the saved cluster may have assigned until now.

    That cluster may be lost and cannot be asked, so the result is a generous estimate from the age of the backup.
    """
    return header.newest + COUNTER_STEP + max(now_s - header.created_s, 0) * _VERSIONS_PER_S


def raise_versions(client: zkv.Client, name: str, newest: int, timeout_s: float) -> None:
    """Make every shard of the table `name` give only versions above `newest` from now on.

    Otherwise `if_version` with a version from before the restore could match a row that was written after the restore.
    """
    _ask_each_shard(client, name, lambda key: _raise(name, key, newest), timeout_s)


def end_session(client: zkv.Client, name: str, other: ClientId, timeout_s: float) -> None:
    """Make every shard of the table refuse the writes under another client's id, also those that are on their way."""
    _ask_each_shard(client, name, lambda key: EndSession(other, _raise(name, key, 0)), timeout_s)


def _ask_each_shard(client: zkv.Client, name: str, at: Callable[[bytes], Request[object]], timeout_s: float) -> None:
    done: dict[int, int] = {}  # shard -> its range version
    while True:
        shards = _shards(client, name)
        if done == {info.shard: info.range_version for info in shards}:
            return
        requests = [at(key_at(info)) for info in shards]
        for future in [client.ask(request, timeout_s=timeout_s) for request in requests]:
            future.result()
        done = {info.shard: info.range_version for info in shards}


def _shards(client: zkv.Client, name: str) -> list[ShardDescriptor]:
    shard_map = client.shard_map()
    table = next((info.table for info in shard_map.tables if info.name == name), None)
    return sorted([info for info in shard_map.shards if info.table == table], key=lambda info: info.start)


def _raise(name: str, key: bytes, newest: int) -> AtomicRequest[object]:
    operation = (RaiseVersion(key, newest),)
    return AtomicRequest(WRITE, name, MAJORITY, operation, lambda raw, _: raw, len(key) + OPERATION_BYTES)
