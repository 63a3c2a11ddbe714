"""Pytest fixtures for tests against a real cluster. Pytest finds them when zkv is installed."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

import pytest

from zkv.testing.pytest_hooks import ClusterHooks

if TYPE_CHECKING:  # pytest loads this file in every project where zkv is installed, so the import must be cheap
    from zkv.client.client import Client
    from zkv.testing.cluster import Cluster
    from zkv.testing.single_node import SingleNode

_HOOKS = "zkv-clusters"  # their name as a plugin; pytest 6 loads this file too, and has no stash


def pytest_configure(config: "pytest.Config") -> None:
    """Register the marker, and the hooks that keep the tests with these fixtures from a real cluster."""
    config.addinivalue_line("markers", "zkv_allow(*addresses): apps and lazy clients may also use these addresses")
    _hooks(config)


def _hooks(config: "pytest.Config") -> ClusterHooks:
    if not config.pluginmanager.has_plugin(_HOOKS):  # without the plugin, a project can import the fixtures
        config.pluginmanager.register(ClusterHooks(), _HOOKS)
    return cast(ClusterHooks, config.pluginmanager.get_plugin(_HOOKS))


@pytest.fixture(scope="module")
def zkv_cluster(request: pytest.FixtureRequest) -> "Cluster":
    """A cluster of a coordinator and three nodes, shared by the tests of a module.

    A gateway starts at the first use of `redis_url`, `mongo_uri`, `http_url` or `gateway(name)`.
    """
    cluster = _hooks(request.config).module_cluster(request.node)
    _hooks(request.config).requested(request, "zkv_cluster", cluster)
    return cluster


@pytest.fixture(scope="session")
def zkv_shared_cluster(request: pytest.FixtureRequest) -> "SingleNode":
    """The cluster of `zkv_client`: a coordinator and one node for the whole run."""
    cluster = _hooks(request.config).shared_cluster()
    _hooks(request.config).requested(request, "zkv_shared_cluster", cluster)
    return cluster


@pytest.fixture
def zkv_client(zkv_shared_cluster: "SingleNode", request: pytest.FixtureRequest) -> Iterator["Client"]:
    """A client of a cluster without rows, documents and jobs. The tables of earlier tests stay, empty.

    In the test and all its fixtures, each client, app and child process without an address uses that cluster.
    """
    from zkv.client.client import Client

    _hooks(request.config).requested(request, "zkv_client", zkv_shared_cluster)
    _hooks(request.config).empty(zkv_shared_cluster)
    with Client(zkv_shared_cluster.address) as client:
        yield client
