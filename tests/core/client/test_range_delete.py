"""Deletion of all rows in a range, in batches."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv import errors, limits
from zkv.core.client import operations as ops
from zkv.core.client.range_delete import RangeDelete
from zkv.core.shard.commands import ScanGroup, WriteGroup
from zkv.core.shard.request_groups import Group
from zkv.core.shardmap.messages import Partitioner


def with_rows(partitioner: Partitioner, count: int = 2_500) -> FakeCluster:
    """Return a cluster with the rows b"a/0000", ... and b"b"."""
    splits = (b"a/1",) if partitioner == Partitioner.RANGE else ()
    cluster = FakeCluster(partitioner=partitioner, splits=splits)
    keys = [b"a/%04d" % number for number in range(count)]
    for first in range(0, count, limits.BATCH_OPERATIONS_MAX):
        cluster.result(ops.mput(dict.fromkeys(keys[first : first + limits.BATCH_OPERATIONS_MAX], b"v")))
    cluster.result(ops.put("b", "v"))
    return cluster


def run(cluster: FakeCluster, progress: RangeDelete) -> int:
    while (request := progress.next_request()) is not None:
        result = cluster.result(request)
        if isinstance(result, errors.ZkvError):
            raise progress.failure(result)
        progress.add_result(result)
    return progress.deleted


def remaining(cluster: FakeCluster) -> list[bytes]:
    return sorted(key for shard in cluster.shards.values() for key in shard.rows)


@pytest.mark.parametrize("partitioner", list(Partitioner), ids=lambda kind: kind.name.lower())
def test_rows_of_range_are_deleted_in_batches(partitioner: Partitioner) -> None:
    cluster = with_rows(partitioner)
    assert run(cluster, RangeDelete("default", start="a/0001", end="a/0003", prefix=None)) == 2
    assert run(cluster, RangeDelete("default", start=None, end=None, prefix="a/")) == 2_498
    assert remaining(cluster) == [b"b"]


def test_row_written_after_page_was_read_is_kept() -> None:
    cluster = FakeCluster(shards=1)
    cluster.result(ops.mput({"a/1": "old", "a/2": "old"}))
    progress = RangeDelete("default", start=None, end=None, prefix="a/")
    request = progress.next_request()
    assert request is not None
    progress.add_result(cluster.result(request))
    cluster.result(ops.put("a/1", "new"))
    assert run(cluster, progress) == 1
    assert cluster.result(ops.mget(["a/1", "a/2"])) == {b"a/1": b"new", b"a/2": None}


def test_error_states_how_many_rows_were_deleted() -> None:
    cluster = with_rows(Partitioner.RANGE)
    progress = RangeDelete("default", start=None, end=None, prefix="a/")
    deletions = 0

    def fail_second_page(address: str, group: Group) -> str | None:
        nonlocal deletions
        deletions += isinstance(group, WriteGroup)
        return "request-lost" if deletions and isinstance(group, ScanGroup) else None

    cluster.fault = fail_second_page
    with pytest.raises(errors.Timeout, match="1000 rows were deleted before an error") as failed:
        run(cluster, progress)
    assert (failed.value.effect, len(remaining(cluster))) == ("unknown", 1_501)
    cluster.fault = lambda address, group: None
    assert run(cluster, RangeDelete("default", start=None, end=None, prefix="a/")) == 1_500


def test_range_without_bounds_is_refused() -> None:
    for prefix in (None, "", b""):
        with pytest.raises(errors.InvalidRequest, match="drop the table"):
            RangeDelete("default", start=None, end=None, prefix=prefix)
