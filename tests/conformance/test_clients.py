"""The checks of all clients, with real processes."""

from collections.abc import Iterator

import pytest

import zkv
from tests.client.client_adapters import ADAPTERS, ClientAdapter, check_errors, check_keys, check_tables
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(params=ADAPTERS, ids=["sync", "asyncio", "pipeline"])
def adapter(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[ClientAdapter]:
    adapter: ClientAdapter = request.param(cluster.address)
    yield adapter
    adapter.close()


@pytest.fixture
def table(adapter: ClientAdapter) -> Iterator[str]:
    """A table for this test."""
    name = f"conformance-{type(adapter).__name__}"
    adapter.call("create_table", name)
    yield name
    adapter.call("drop_table", name)


def test_key_operations_are_equal_in_all_clients(adapter: ClientAdapter, table: str) -> None:
    check_keys(adapter, table)


def test_table_operations_are_equal_in_all_clients(adapter: ClientAdapter) -> None:
    check_tables(adapter)


def test_errors_are_equal_in_all_clients(adapter: ClientAdapter, table: str) -> None:
    check_errors(adapter, table)


def test_indirect_client_reads_all_keys_through_one_node(cluster: Cluster) -> None:
    rows = {b"far%d" % number: b"%d" % number for number in range(300)}
    with zkv.connect(cluster.address) as client:
        client.mput(rows)
        nodes = [node.address for node in client.shard_map().nodes]
    for address in nodes:
        with zkv.connect(address, direct=False) as client:
            assert client.mget(rows) == rows
            assert client.increment(b"seen by each") > 0
    with zkv.connect(*nodes) as client:
        assert client.get(b"seen by each") == b"%d" % len(nodes)
