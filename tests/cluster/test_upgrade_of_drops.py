"""Transactions move rows out of tables that are dropped before, during and after an upgrade from the last release."""

import itertools
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, Load, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from zkv.client.transactions.blocking import Transaction
from zkv.core.shard.descriptor import ShardDescriptor

NODES = ("node1", "node2", "node3")
PAID = b"paid"
KILLS = 4  # each must come within some milliseconds of the reply to find an unapplied commit

pytestmark = [pytest.mark.cluster, pytest.mark.release]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ReleasedCluster]:
    with ReleasedCluster(extract_release(LAST_RELEASE, tmp_path), gateways=0) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: ReleasedCluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        yield client


def move(client: zkv.Client, key: bytes, source: str, target: str) -> None:
    """Move a row. The commit record lies in the table that was created first."""

    def write(txn: Transaction) -> None:
        txn.delete(key, table=source)
        txn.put(key, PAID, table=target)

    client.transact(write)


def shards_of(client: zkv.Client, name: str) -> list[ShardDescriptor]:
    shard_map = client.shard_map()
    tables = [table.table for table in shard_map.tables if table.name == name]
    return [shard for shard in shard_map.shards if shard.table in tables]


class Moves:
    """Moves new rows to the latest target table, and records what the callers were told."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client
        self._numbers = itertools.count()
        self._targets: list[str] = []
        self.acknowledged: list[bytes] = []
        self.unknown: list[bytes] = []

    def create_source(self, source: str) -> None:
        """Create the table, and then a new target, so that the source has the commit records."""
        self._client.create_table(source, shards=2)
        target = f"final{len(self._targets)}"
        self._client.create_table(target, shards=1)
        self._targets.append(target)

    def from_table(self, source: str) -> None:
        """Put a row into the source, and move it. Each call must succeed."""
        self._put_and_move(self._new_key(), source)

    def from_table_that_may_be_dropped(self, source: str) -> None:
        """As `from_table`, but a drop may end the call."""
        key = self._new_key()
        try:
            self._put_and_move(key, source)
        except (zkv.NoSuchTable, zkv.Unavailable, zkv.Conflict) as error:
            if error.effect != "none":
                self.unknown.append(key)

    def check(self) -> None:
        """The targets have each acknowledged row, and no row whose move was reported to have no effect."""
        found = {key: value for target in self._targets for key, value in self._client.scan(table=target)}
        assert [key for key in self.acknowledged if found.get(key) != PAID] == []
        assert found.keys() - {*self.acknowledged, *self.unknown} == set()

    def _new_key(self) -> bytes:
        return b"order%d" % next(self._numbers)

    def _put_and_move(self, key: bytes, source: str) -> None:
        self._client.put(key, PAID, table=source)
        move(self._client, key, source, self._targets[-1])
        self.acknowledged.append(key)


def test_no_moved_row_is_lost_while_its_source_is_dropped_during_the_upgrade(
    cluster: ReleasedCluster, client: zkv.Client
) -> None:
    moves, stop_or_drop = Moves(client), threading.Lock()
    for source in ("lasting", "staging"):
        moves.create_source(source)

    def drop_and_create() -> None:
        moves.from_table("staging")
        with stop_or_drop:
            client.drop_table("staging")
        moves.create_source("staging")

    with ExitStack() as stack:
        calls = [partial(moves.from_table, "lasting"), partial(moves.from_table_that_may_be_dropped, "staging")]
        loads = [*(Load(call, pause_s=0.05) for call in calls), Load(drop_and_create, pause_s=0.5)]
        for load in loads:
            stack.callback(load.stop)
        for name in ("node1", "node2", "coordinator", "node3"):
            for load in loads:
                load.wait_for_progress(3)
            with stop_or_drop:
                assert cluster.terminate(name) == 0
            cluster.start_upgraded(name)
            cluster.wait_until_whole(lag_max=10_000)
        for load in loads:
            load.wait_for_progress(3)
    assert [load.errors for load in loads] == [[], [], []]
    moves.check()
    assert {key for key, _ in client.scan(table="lasting")} == set()
    assert {key for key, _ in client.scan(table="staging")}.isdisjoint(moves.acknowledged)


@pytest.mark.parametrize("are_nodes_upgraded", [False, True], ids=["old nodes", "new nodes"])
def test_new_coordinator_finishes_a_drop_that_the_old_one_began(
    cluster: ReleasedCluster, client: zkv.Client, *, are_nodes_upgraded: bool
) -> None:
    if are_nodes_upgraded:
        cluster.upgrade("node1")
    moves = Moves(client)
    moves.create_source("staging")
    for _ in range(10):
        moves.from_table("staging")
    moves.check()  # each read ends the transaction of its row
    last_version = client.put("left", "row", table="staging")
    for name in NODES[1:]:
        cluster.kill(name)
    with pytest.raises((zkv.Unavailable, zkv.Timeout)):
        client.drop_table("staging", timeout_s=1)
    wait_until(lambda: "staging" in client.status()["coordinator"]["waiting_drops"], "the drop has begun")

    cluster.kill("coordinator")
    cluster.start_upgraded("coordinator")
    (cluster.start_upgraded if are_nodes_upgraded else cluster.start)(*NODES[1:])
    wait_until(lambda: not shards_of(client, "staging"), "the drop has ended")
    cluster.wait_until_whole()
    moves.create_source("staging")
    assert list(client.scan(table="staging")) == []
    assert client.put("left", "again", table="staging") > last_version
    moves.from_table("staging")
    client.drop_table("staging")
    moves.check()


def test_drop_after_the_upgrade_keeps_a_commit_whose_leader_was_killed(
    cluster: ReleasedCluster, client: zkv.Client
) -> None:
    """The last release has created the tables. One node leads both tables of a transaction."""
    sources = [f"staging{number}" for number in range(KILLS)]
    for table in (*sources, "final"):
        client.create_table(table, "range")
        client.put(table, PAID, table=table)
    for name in ("coordinator", *NODES):
        cluster.upgrade(name)
    (final,) = shards_of(client, "final")

    def lead_final(node: str) -> bool:
        client.transfer_leadership(final.shard, node)
        return cluster.leader_of("final", "final") == node

    for source in sources:
        leader = cluster.leader_of(source, source)
        wait_until(partial(lead_final, leader), "one node leads both tables")
        move(client, source.encode(), source, "final")
        os.kill(cluster.pid(leader), signal.SIGKILL)  # unlike `cluster.kill`, this does not wait
        client.drop_table(source)
        cluster.kill(leader)
        cluster.start(leader)
        assert client.get(source, table="final") == PAID
        cluster.wait_until_whole()
