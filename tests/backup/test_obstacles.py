"""The estimates by which a restore refuses before a drop."""

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from zkv.backup.format import ArchivedTable, Header
from zkv.backup.obstacles import TableSize, require_disk_space, require_finished, require_pauses
from zkv.backup.restoring import Restore
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import MapSnapshot, Partitioner, with_finished
from zkv.errors import NotPossible
from zkv.monitoring.process_status import NodeStatus, ReplicaStatus

RESERVE = 1 << 30
NODES = ("n1", "n2", "n3")
MAP: Any = SimpleNamespace(
    nodes=[SimpleNamespace(node=node, accepts_replicas=True, weight=1.0) for node in NODES],
    tables=[SimpleNamespace(table=1, name="dropped"), SimpleNamespace(table=2, name="other")],
    shards=[SimpleNamespace(table=1, shard=1), SimpleNamespace(table=2, shard=2)],
)


@pytest.mark.parametrize(
    ("free", "freed", "fits"),
    [
        ((100, 100, 0), 0, True),
        ((99, 100, 0), 0, False),
        ((70, 70, 70), 0, False),
        ((10**9, 0, 0), 0, False),
        ((-20, -20, -20), 120, True),
        ((-20, -20, -20), 20, False),
        ((0, 0, 0), -1, True),
        ((-500, -500, -500), -1, False),
        ((None, None, 0), 0, True),
    ],
)
def test_majority_of_the_compressed_rows_must_fit(free: tuple[int | None, ...], freed: int, fits: bool) -> None:
    shards = {"1": ReplicaStatus("leader", 1, bytes=freed), "2": ReplicaStatus("leader", 1, bytes=10**9)}
    statuses = {
        node: NodeStatus(shards, engine_bytes=500, disk_free_bytes=size + RESERVE, disk_reserve_bytes=RESERVE)
        for node, size in zip(NODES, free, strict=True)
        if size is not None
    }
    tables = {ArchivedTable("dropped", Partitioner.HASH, 0, b"", 1, ()): TableSize(rows=1_000, saved=100)}
    with nullcontext() if fits else pytest.raises(NotPossible, match="too full"):
        require_disk_space(MAP, statuses, tables, ["dropped"])


def test_space_of_deleted_rows_counts_as_freed() -> None:
    shards = {"1": ReplicaStatus("leader", 1, bytes=0), "2": ReplicaStatus("leader", 1, bytes=400)}
    statuses = dict.fromkeys(
        NODES, NodeStatus(shards, engine_bytes=500, disk_free_bytes=RESERVE, disk_reserve_bytes=RESERVE)
    )
    table = ArchivedTable("dropped", Partitioner.HASH, 0, b"", 1, ())
    require_disk_space(MAP, statuses, {table: TableSize(rows=1_000, saved=100)}, ["dropped"])
    with pytest.raises(NotPossible, match="too full"):
        require_disk_space(MAP, statuses, {table: TableSize(rows=1_000, saved=200)}, ["dropped"])


@pytest.mark.parametrize(("freed", "fits"), [(1_000, False), (100 << 20, True)])
def test_drop_on_a_full_disk_must_free_enough_to_end_that_state(freed: int, fits: bool) -> None:
    shards = {"1": ReplicaStatus("leader", 1, bytes=freed)}
    status = NodeStatus(
        shards, engine_bytes=10**9, disk_full=True, disk_free_bytes=RESERVE + 500, disk_reserve_bytes=RESERVE
    )
    tables = {ArchivedTable("dropped", Partitioner.HASH, 0, b"", 1, ()): TableSize(rows=1_000, saved=100)}
    with nullcontext() if fits else pytest.raises(NotPossible, match="too full"):
        require_disk_space(MAP, dict.fromkeys(NODES, status), tables, ["dropped"])


@pytest.mark.rule(28)
def test_backup_of_a_finished_cluster_waits_for_the_finish() -> None:
    unfinished = MapSnapshot(1, 1, 1, (), (), (), (), ())
    header = Header(1, 1, (), finished=PROTOCOL_VERSION)
    client: Any = SimpleNamespace(shard_map=lambda: unfinished)
    with pytest.raises(NotPossible, match="run `zkv upgrade finish`"):
        Restore(client, SimpleNamespace(header=header), 1, replace=False)
    require_finished(with_finished(unfinished, PROTOCOL_VERSION), header)
    require_finished(unfinished, Header(1, 1, ()))


@pytest.mark.rule(28)
@pytest.mark.parametrize("is_of_app", [False, True])
def test_pause_of_a_plain_queue_waits_for_the_finish(is_of_app: bool) -> None:
    unfinished, key = MapSnapshot(1, 1, 1, (), (), (), (), ()), QueueRows("queues", "mail").pause_key
    client: Any = SimpleNamespace(shard_map=lambda: unfinished)
    pauses, apps = ([], [SimpleNamespace(pauses=[key])]) if is_of_app else ([("queues", key)], [])
    with pytest.raises(NotPossible, match="pauses of plain queues"):
        Restore(client, SimpleNamespace(header=Header(1, 1, ()), pauses=pauses, apps=apps), 1, replace=False)
    require_pauses(with_finished(unfinished, PROTOCOL_VERSION), [key])
    require_pauses(unfinished, [TaskRows("shop", "default").pause_key])
