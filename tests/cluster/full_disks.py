"""How a cluster shows that a disk is full."""

from zkv.testing import Cluster


def shows_full(cluster: Cluster, name: str) -> bool:
    with cluster.client() as client:
        figures = client.status()[name]
    return figures is not None and figures["disk_full"] is True
