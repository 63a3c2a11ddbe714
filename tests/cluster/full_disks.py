"""How a cluster shows that a disk is full."""

from contextlib import suppress

from zkv.testing import Cluster


def shows_full(cluster: Cluster, name: str) -> bool:
    with cluster.client() as client:
        figures = client.status()[name]
    return figures is not None and figures["disk_full"] is True


def figure(cluster: Cluster, name: str, key: str) -> int:
    """One number of a node's statistics."""
    with cluster.client(timeout_s=30) as client:
        figures = client.status()[name]
    assert figures is not None
    number = figures[key]
    assert isinstance(number, int)
    return number


def rows_bytes(cluster: Cluster, name: str) -> int:
    """The size of the files of a node's engine."""
    size = 0
    for path in (cluster.folder_of(name) / "rows").iterdir():
        with suppress(FileNotFoundError):  # a compaction has replaced it
            size += path.stat().st_size
    return size
