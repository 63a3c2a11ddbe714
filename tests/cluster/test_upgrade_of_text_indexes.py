"""The last release writes under text indexes until the upgrade is finished, and damages no ranked one afterwards."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.released_cluster import LAST_RELEASE, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from zkv.cli.main import run

pytestmark = [pytest.mark.cluster, pytest.mark.release]

OLD_CLIENT = """
import sys
sys.path.insert(0, sys.argv[1])
import zkv
with zkv.connect(sys.argv[2], timeout_s=30) as client:
    notes = client.documents("shop")[sys.argv[3]]
    for call in (
        lambda: notes.insert_one({"t": "old shipping"}),
        lambda: notes.update_one({"t": "tea"}, {"$set": {"t": "tea ships"}}),
        lambda: notes.delete_one({"t": "cake"}),
    ):
        try:
            call()
            print("done")
        except zkv.DocumentError as error:
            print("refused" if "needs zkv 0.9.0" in str(error) else error)
    print(len(list(notes.find({"$text": {"$search": "ship"}}))))
"""


def test_the_last_release_writes_until_the_upgrade_is_finished(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def by_old_client(name: str) -> list[str]:
        command = [sys.executable, "-c", OLD_CLIENT, str(cluster.code), cluster.address, name]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.split()

    def create(name: str) -> None:
        with cluster.client(timeout_s=30) as client:
            notes = client.documents("shop")[name]
            notes.create_index([("t", "text")])
            notes.insert_many({"t": text} for text in ("tea", "cake", "a ship"))

    with ReleasedCluster(extract_release(LAST_RELEASE, tmp_path), gateways=0) as cluster:
        create("before")
        names = ("coordinator", "node1", "node2", "node3")
        for name in names:
            cluster.kill(name)
        cluster.start_upgraded(*names)
        create("during")
        assert by_old_client("before") == by_old_client("during") == ["done", "done", "done", "3"]

        wait_until(lambda: run(["upgrade", "finish", "--address", cluster.address]) == 0, "the upgrade is finished")
        assert "has enabled ranked text indexes" in capfd.readouterr().out
        create("after")
        assert by_old_client("after") == ["refused", "refused", "refused", "1"]
        with cluster.client(timeout_s=30) as client:
            found = [client.documents("shop")[name].search("shi").count() for name in ("before", "during", "after")]
        assert found == [3, 3, 1]
