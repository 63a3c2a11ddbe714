"""A node whose log has a damaged block stops, and the advice of its error brings it back (rule 94)."""

import sys
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.cluster.waits import wait_until
from zkv.backup.format import ArchivedRow, ArchivedTable, ArchiveWriter, Header
from zkv.cli.main import run
from zkv.core.shardmap.messages import Partitioner
from zkv.exit_codes import Exit
from zkv.storage.errors import REJOIN_ADVICE
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.interpreted]

# The bit flips before the log computes its own checksum.
WITH_FLIPPED_BIT = """
import runpy
from zkv.storage import segment_format
seal = segment_format.seal
segment_format.seal = lambda body: seal(body.replace(b"saved value", b"saved valud"))
runpy.run_module("zkv", run_name="__main__")
"""


def test_node_with_a_damaged_block_stops_and_rejoins_empty(tmp_path: Path) -> None:
    backup = tmp_path / "backup.zkv"
    with backup.open("wb") as file:
        writer = ArchiveWriter(file, Header(0, 1, (ArchivedTable("saved", Partitioner.RANGE, 3, b"", 0, ()),)))
        writer.write(0, (ArchivedRow(b"key", b"saved value", 1, 0),))
        writer.close()
    with Cluster() as cluster, cluster.client(timeout_s=30) as client:
        folder, arguments = cluster.folder_of("node3"), cluster.command("node3")[3:]
        cluster.terminate("node3")
        with patch.object(cluster, "command", return_value=[sys.executable, "-c", WITH_FLIPPED_BIT, *arguments]):
            cluster.start("node3")
        cluster.wait_until_whole()
        assert run(["restore", str(backup), "--address", cluster.address]) == Exit.OK
        wait_until(lambda: any(b"saved valud" in log.read_bytes() for log in folder.glob("*/*.log")), "it is logged")
        cluster.kill("node3")
        status = cluster.start_to_end("node3")
        wait_until(lambda: Exit.STORAGE in (status, cluster.died().get("node3")), "the node has stopped")
        assert "a block of restored rows" in cluster.log("node3")
        assert REJOIN_ADVICE in cluster.log("node3")

        cluster.wait_until_serving()
        folder.rename(tmp_path / "damaged")
        cluster.start("node3")
        cluster.wait_until_whole()
        assert client.get(b"key", table="saved") == b"saved value"
        assert run(["verify", "--address", cluster.address]) == Exit.OK
