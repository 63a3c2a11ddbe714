"""A real cluster whose connections all pass a proxy that gives them distance and bandwidth."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from zkv.core.client import admin
from zkv.testing.cluster import Cluster
from zkv.testing.links.proxy import SOCKETS
from zkv.testing.links.proxy_network import Proxies


@contextmanager
def proxied_cluster(
    data: Path, nodes: int = 3, *, coordinators: int = 1, **options: Any
) -> Iterator[tuple[Cluster, Proxies]]:
    """Start a cluster on fast links; `Proxies.shape` changes them."""
    if not SOCKETS.exists():
        pytest.skip(f"no {SOCKETS}, which proxies need to identify processes")
    with Cluster(nodes, data, coordinators=coordinators, links=True, **options) as cluster:
        assert cluster.proxies is not None
        with cluster.client(timeout_s=30) as client:
            client.ask(admin.set_gathering(is_on=False)).result()  # real hosts share no cores
        yield cluster, cluster.proxies
        for name in cluster.running():
            cluster.kill(name)
