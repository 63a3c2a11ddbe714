"""Clusters that the last release has founded, so that their upgrade is not finished."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster
from zkv.core.coordinator.recovery import cluster_search


@contextmanager
def founding_unfinished() -> Iterator[None]:
    """Let each cluster that is founded within the block begin without a finished protocol."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster_search, "finishing", lambda delta, _: delta)
        yield


def unfinished_cluster(*names: str) -> FakeCluster:
    with founding_unfinished():
        return serving_cluster(*names)
