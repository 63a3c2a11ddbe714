"""Pytest fixtures for tests against a real cluster. Pytest finds them when zkv is installed."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:  # pytest loads this file in every project where zkv is installed, so the import must be cheap
    from zkv.client.client import Client
    from zkv.testing.cluster import Cluster
    from zkv.testing.single_node import SingleNode


@pytest.fixture(scope="module")
def zkv_cluster() -> Iterator["Cluster"]:
    """A cluster of a coordinator and three nodes, shared by the tests of a module.

    A gateway starts at the first use of `redis_url`, `mongo_uri`, `http_url` or `gateway(name)`.
    """
    from zkv.testing.cluster import Cluster

    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def zkv_shared_cluster() -> Iterator["SingleNode"]:
    """The cluster of `zkv_client`: a coordinator and one node for the whole run."""
    from zkv.testing.single_node import SingleNode

    with SingleNode() as cluster:
        yield cluster


@pytest.fixture
def zkv_client(zkv_shared_cluster: "SingleNode", monkeypatch: pytest.MonkeyPatch) -> Iterator["Client"]:
    """A client of a cluster without rows, documents and jobs. ZKV_ADDRESS names that cluster during the test.

    The tables of earlier tests stay, empty. Lazy clients connect again, so they use this address.
    """
    from zkv.client.client import Client
    from zkv.client.lazy import disconnect_all

    monkeypatch.setenv("ZKV_ADDRESS", zkv_shared_cluster.address)
    monkeypatch.delenv("ZKV_KEYS", raising=False)
    disconnect_all()
    with Client(zkv_shared_cluster.address) as client:  # a new client gets the present tables from the coordinator
        zkv_shared_cluster.empty(client)
        yield client
    disconnect_all()
