"""All nodes pause while a consumer works on a row. They have resumed when it asks for the next page."""

from collections.abc import Iterator

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ROWS = {b"%04d" % number: b"v" for number in range(2_500)}  # three pages
TIMEOUT_S = 2


def test_scan_and_snapshot_return_all_rows() -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=20) as client:
        client.create_table("rows", "range")
        for first in range(0, len(ROWS), 500):
            client.mput(dict([*ROWS.items()][first : first + 500]), table="rows")
        with client.snapshot("rows", timeout_s=TIMEOUT_S) as view:
            iterators: list[Iterator[tuple[bytes, bytes]]] = [
                client.scan(table="rows", timeout_s=TIMEOUT_S),
                view.scan("rows"),
            ]
            found = [[next(rows) for _ in range(1_000)] for rows in iterators]
            assert client.get(b"0000", table="rows") == b"v"  # so the second pages have arrived
            cluster.pause("node1")
            for rows, part in zip(iterators, found, strict=True):
                part.append(next(rows))  # this requests the third page
            with pytest.raises((zkv.Timeout, zkv.Unavailable)):
                client.get(b"0000", table="rows", timeout_s=TIMEOUT_S + 0.5)
            cluster.resume("node1")
            assert client.get(b"0000", table="rows") == b"v"
            assert [dict([*part, *rows]) for rows, part in zip(iterators, found, strict=True)] == [ROWS, ROWS]
