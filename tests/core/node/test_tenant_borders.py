"""Splits keep a partition whole while they can, and then a tenant."""

import pytest

from tests.core.node.sampled_loads import SHARD, split_key
from zkv.core.formats import apps, tenants
from zkv.core.formats.app_borders import can_divide_app
from zkv.core.node.stats.load_split import mostly_writes_tenants
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.node.stats.size_histogram import SizeHistogram

PARTITIONS = apps.partitions("shop")


def start_of(partition: int) -> bytes:
    return apps.app_prefix(PARTITIONS[partition])[: apps.DIGITS]


def prefix_of(partition: int, tenant: int) -> bytes:
    return tenants.data_prefix(PARTITIONS[partition], f"{tenant:016x}")


def collection(partition: int, tenant: int, number: int = 0) -> bytes:
    return prefix_of(partition, tenant) + b"%016x/" % number


def queue(partition: int) -> bytes:
    return apps.queue_prefix(PARTITIONS[partition], b"mail")


def order(partition: int, tenant: int) -> list[bytes]:
    return [tenants.catalogue_prefix(PARTITIONS[partition]), queue(partition), collection(partition, tenant)]


def test_load_splits_between_partitions() -> None:
    orders = [order(partition, tenant) for partition in range(4) for tenant in range(5)]
    assert split_key(orders) == start_of(2)


def test_load_never_divides_a_partition() -> None:
    assert split_key([order(0, tenant) for tenant in range(20)]) == b""
    reads = [collection(0, tenant) for tenant in range(20)]
    assert split_key([order(0, 0)], reads * 50) == b""
    assert split_key([[group] for group in reads] + [order(1, 0)]) == b""


@pytest.mark.parametrize(
    ("commit", "reads", "expected"),
    [(order(0, 0), 6, True), (order(0, 0), 100, False), ([apps.queue_prefix("shop", b"mail")], 0, False)],
    ids=["orders", "reads", "no tenant"],
)
def test_a_leader_reports_whether_it_mostly_writes_tenants(commit: list[bytes], reads: int, expected: bool) -> None:
    asked = RequestSampler()
    split_key([commit], [collection(0, 0)] * reads, asked=asked)
    assert mostly_writes_tenants(asked.samples.of(SHARD)) is expected


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ({collection(0, 1): 30, collection(1, 1): 25, collection(1, 2): 30, collection(2, 1): 15}, start_of(1)),
        ({collection(0, 1): 48, collection(0, 2): 48, collection(1, 1): 4}, start_of(1)),
        ({queue(0): 5, collection(0, 1, 1): 45, collection(0, 1, 2): 45, collection(0, 2): 5}, prefix_of(0, 2)),
        ({queue(0): 5, collection(0, 1, 1): 45, collection(0, 1, 2): 50}, collection(0, 1, 2)),
        ({collection(0, 1): 50, collection(0, 2): 50, collection(1, 1): 0}, prefix_of(0, 2)),
    ],
    ids=["partitions", "a small partition", "tenants", "one tenant", "an empty partition"],
)
def test_size_splits_between_partitions_then_tenants_then_collections(sizes: dict[bytes, int], expected: bytes) -> None:
    histogram = SizeHistogram()
    for group, size in sizes.items():
        histogram.add(group + b"row", size)
    assert histogram.middle(b"/", table="documents") == expected


def test_splits_for_nodes_divide_no_partition() -> None:
    assert not can_divide_app(start_of(1))
    assert all(map(can_divide_app, [prefix_of(0, 1), collection(0, 1), collection(0, 1) + b"d5"]))
