"""Creates and splits range tables at a coordinator."""

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, serving_cluster
from zkv.core.protocol import messages as m

WHOLE = [(b"", b"")]
HALVES = [(b"", b"m"), (b"m", b"")]


def with_range_table(*names: str) -> FakeCluster:
    """Return a cluster with a range table of one shard."""
    cluster = serving_cluster(*names)
    cluster.ask(create(1, "ordered", partitioner=RANGE))
    cluster.run_until(lambda: cluster.serves("ordered"))
    return cluster


def ranges(cluster: FakeCluster) -> list[tuple[bytes, bytes]]:
    return [(info.start, info.end) for info in cluster.shards_of("ordered")]


def request_split(cluster: FakeCluster, at: bytes = b"m", number: int = 5) -> None:
    cluster.ask(m.SplitTable(number, "ordered", at))
