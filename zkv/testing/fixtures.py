"""Pytest fixtures for tests against a real cluster. Pytest finds them when zkv is installed."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:  # pytest loads this file in every project where zkv is installed, so the import must be cheap
    from zkv.testing.cluster import Cluster


@pytest.fixture(scope="module")
def zkv_cluster() -> Iterator["Cluster"]:
    """A cluster of a coordinator and three nodes, shared by the tests of a module.

    A gateway starts at the first use of `redis_url`, `mongo_uri`, `http_url` or `gateway(name)`.
    """
    from zkv.testing.cluster import Cluster

    with Cluster() as cluster:
        yield cluster
