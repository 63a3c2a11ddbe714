"""The drop of a table does not undo a transaction whose commit record it has (rule 38), on real processes.

Each transaction moves a row from a table `staging`, which commits it, to a table `final`.
"""

import subprocess
import sys
from collections.abc import Iterator

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.together.commit_faults import killed_before_the_commit
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as running:
        with running.client(timeout_s=20) as client:
            client.drop_table("default")
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=20) as connected:
        yield connected
        cluster.start(*[name for name in cluster.names if name not in cluster.running()])
        for table in connected.tables():
            connected.drop_table(table)


def move(client: zkv.Client) -> None:
    with client.transaction() as transaction:
        transaction.delete("order", table="staging")
        transaction.put("order", "paid", table="final")


def run_zkv(cluster: Cluster, *arguments: str) -> str:
    command = [sys.executable, "-m", "zkv", *arguments, "--address", cluster.address]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout


def move_while_final_fails(cluster: Cluster, client: zkv.Client) -> str:
    """The only node of `final` is killed between its prepare and the commit. Returns that node."""
    client.create_table("staging", "range", replicas=1)
    client.create_table("final", "range", replicas=1)
    client.put("order", "paid", table="staging")
    node = cluster.leader_of("order", "final")
    assert node != cluster.leader_of("order", "staging")
    with killed_before_the_commit(cluster, node):
        move(client)
    return node


def test_a_drop_right_after_the_leader_is_killed(cluster: Cluster, client: zkv.Client) -> None:
    for table in ("staging", "final"):
        client.create_table(table, "range", replicas=3)
    node = cluster.leader_of("order", "staging")
    shard_map = client.shard_map()
    (final,) = [table.table for table in shard_map.tables if table.name == "final"]
    client.transfer_leadership(next(info.shard for info in shard_map.shards if info.table == final), node)
    move(client)
    cluster.kill(node)
    client.drop_table("staging")
    assert (client.tables(), client.get("order", table="final")) == (["final"], b"paid")


@pytest.mark.interpreted
def test_a_drop_waits_in_the_background_for_a_participant_that_is_down(cluster: Cluster, client: zkv.Client) -> None:
    node = move_while_final_fails(cluster, client)
    with pytest.raises(zkv.Timeout, match=r"1 committed transaction .* of table final") as raised:
        client.drop_table("staging", timeout_s=6)  # longer than any time-out of a node for this
    assert raised.value.effect == "unknown"
    with pytest.raises(zkv.ZkvError, match="the table is being dropped"):
        client.put("later", "row", table="staging", timeout_s=0.5)
    assert f"of table final (not up: {node})" in run_zkv(cluster, "status")
    cluster.start(node)
    wait_until(lambda: client.tables() == ["final"], "the drop ends without a request")
    assert client.get("order", table="final") == b"paid"


@pytest.mark.interpreted
def test_an_operator_ends_the_wait_and_is_told_what_is_given_up(cluster: Cluster, client: zkv.Client) -> None:
    node = move_while_final_fails(cluster, client)
    with pytest.raises(zkv.Timeout):
        client.drop_table("staging", timeout_s=2)
    shown = run_zkv(cluster, "recover", "drop", "staging")
    assert "1 committed transaction" in shown
    assert "Nothing was changed" in shown
    assert "staging" in client.tables()
    assert "These writes are given up" in run_zkv(cluster, "recover", "drop", "staging", "--accept-data-loss")
    wait_until(lambda: client.tables() == ["final"], "the drop ends")
    cluster.start(node)
    assert client.get("order", table="final") is None, "and its lock has ended"
