"""`zkv restore --replace` of the table with a commit record does not undo the commit in another table."""

from itertools import count
from pathlib import Path

import pytest

import zkv
from tests.together.commit_faults import killed_before_the_commit
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def move(txn: zkv.Transaction) -> None:
    txn.delete("order", table="staging")
    txn.put("order", "paid", table="final")


@pytest.mark.interpreted
def test_restore_waits_for_the_node_of_the_other_table(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=20) as client:
        client.create_table("staging", "range", replicas=1)
        client.put("order", "paid", table="staging")
        deciding = cluster.leader_of("order", "staging")
        for number in count():
            client.create_table("final", "range", replicas=1)
            client.put("other", "row", table="final")
            if (other := cluster.leader_of("order", "final")) != deciding:
                break
            client.drop_table("final")
            client.create_table(f"filler{number}", "range", replicas=1)
        path, address = str(tmp_path / "staging.zkv"), ["--address", cluster.address]
        assert run(["backup", path, "--table", "staging", *address]) == 0

        with killed_before_the_commit(cluster, other):
            client.transact(move)
        restore = ["restore", path, "--replace", *address]
        assert run([*restore, "--timeout", "8"]) != 0
        assert "the same command with --replace" in capsys.readouterr().err
        cluster.start(other)
        assert client.get("order", table="final") == b"paid"
        assert run(restore) == 0
        assert [client.get("order", table=table) for table in ("staging", "final")] == [b"paid", b"paid"]
