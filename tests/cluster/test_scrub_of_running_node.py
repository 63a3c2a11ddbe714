"""A scrub's finding costs no row that the node was still serving."""

import os
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from zkv.core.client import admin
from zkv.testing import Cluster

pytest.importorskip("rocksdict")
pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def test_single_node_loses_nothing_with_its_manifest_and_the_copy(tmp_path: Path) -> None:
    rows = {b"%06d" % number: os.urandom(500) for number in range(1_000)}
    with Cluster(1, tmp_path) as cluster, cluster.client(timeout_s=30) as client:
        client.mput(rows)
        for file in cluster.folder_of("node1").glob("rows/*MANIFEST-*"):
            with file.open("r+b") as opened:
                os.pwrite(opened.fileno(), b"damaged", 20)
        client.ask(admin.set_scrub(None, 1)).result()
        wait_until(lambda: "starts again" in cluster.log("node1"), "the scrub finds the damage")
        assert client.mget(list(rows)) == rows
        wait_until(lambda: not list(tmp_path.glob("*/rows.damaged")), "the old files are deleted")
