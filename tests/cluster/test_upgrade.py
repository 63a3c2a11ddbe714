"""A cluster of the last release is upgraded, goes back, is upgraded again and finished, and serves all the while.

The loads are in `tests/released/upgrade`.
"""

import json
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

import zkv
from tests.cluster.released_cluster import (
    GATEWAYS,
    LAST_FORMAT,
    LAST_RELEASE,
    LAST_VERSION,
    ReleasedCluster,
    extract_release,
    formats,
)
from tests.cluster.waits import wait_until
from tests.released.upgrade import backups, documents, programs, rows, streams, values
from tests.released.upgrade.scene import Scene
from zkv.cli.main import run
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.storage.data_dir import FORMAT

pytestmark = pytest.mark.cluster

DOWN = "node3"  # at the finish
FINISHED = f"the upgrade of the cluster to protocol {PROTOCOL_VERSION} is finished"


class Orders(NamedTuple):
    """The order of the restarts in each pass. node4 joins in the first."""

    up: str
    back: str
    again: str


ORDERS = {
    "coordinator first": Orders(
        up="coordinator node1 node4 gateway1 node2 node3 gateway2",
        back="node4 node2 gateway1 coordinator node3 node1 gateway2",
        again="coordinator node1 node2 node3 node4 gateway1 gateway2",
    ),
    "gateways first, three coordinators": Orders(
        up="gateway1 gateway2 node1 node4 coordinator2 node2 node3 coordinator coordinator3",
        back="coordinator coordinator3 coordinator2 gateway1 node1 node2 node3 node4 gateway2",
        again="node3 coordinator3 node4 gateway1 coordinator node1 gateway2 coordinator2 node2",
    ),
}


class Upgrade:
    """The steps of the operator, and what must hold after each."""

    def __init__(self, scene: Scene, capsys: pytest.CaptureFixture[str]) -> None:
        self._scene, self._cluster, self._capsys = scene, scene.cluster, capsys
        self.followed, self.tenants = backups.FollowedRows(scene), programs.Tenants(scene)
        simple = (rows.Counters, rows.Locks, rows.Expiry, rows.Drops, programs.Bank, values.NotedValues)
        simple += (documents.LargeDocuments, documents.CutCollections, documents.ShardKeys)
        simple += (streams.OpenStreams, streams.Tokens, streams.Times)
        self._subjects = [self.followed, self.tenants, *(subject(scene) for subject in simple)]

    def restart_all(self, order: str, *, is_old: bool, stage: int | None = None) -> None:
        for name in order.split():
            self._scene.wait_for_progress()
            if name in (*self._cluster.names, *GATEWAYS):
                self._scene.restart(name, is_old=is_old)
            else:
                self._join(name)
            wait_until(self._status_names_the_older, "`zkv status` names each older process")
            if self._cluster.old:
                assert self._run("upgrade", "finish") != 0
                assert self._capsys.readouterr().err.count(f"({LAST_VERSION})") == len(self._cluster.old)
            if name == GATEWAYS[0] and stage is not None:
                self.exercise(stage)
            assert formats(self._cluster) == {LAST_FORMAT}
        self._scene.wait_for_progress()

    def exercise(self, stage: int) -> None:
        for subject in self._subjects:
            subject.exercise(stage)

    def finish(self) -> None:
        wait_until(lambda: self._run("upgrade", "finish") == 0, "the upgrade is finished")

    def check(self) -> None:
        self._scene.wait_for_progress()
        self._scene.stop_loads()
        for subject in reversed(self._subjects):
            subject.check()

    def _join(self, name: str) -> None:
        self._cluster.start(name)
        shard_map = self._scene.client.shard_map

        def has_replica() -> bool:
            return any(voter.node == name for shard in shard_map().shards for voter in shard.membership.voters)

        wait_until(has_replica, f"{name} has a replica")

    def _status_names_the_older(self) -> bool:
        """The status knows a gateway only from its first report on."""
        assert self._run("status", "--json") == 0
        status = json.loads(self._capsys.readouterr().out)
        gateways = {one["id"]: one["version"] for one in status["gateways"] or ()}
        old = self._cluster.old
        is_mixed = len(old) < len(self._cluster.running())
        wanted = {name: LAST_VERSION if name in old else zkv.__version__ for name in GATEWAYS}
        return gateways == wanted and (status["upgrade"] or "").count(LAST_VERSION) == len(old) * is_mixed

    def _run(self, *words: str) -> int:
        self._capsys.readouterr()
        return run([*words, "--address", self._cluster.address])


def require_refusals(cluster: ReleasedCluster, directory: Path) -> None:
    """The last release is refused at each marked directory, and as a process that tries to join. DOWN is stopped."""
    assert formats(cluster, DOWN) == {LAST_FORMAT}
    assert FINISHED in cluster.refusal_of_old(DOWN)
    empty = cluster.released("node", "--id", "node9", "--data", str(directory), "--join", cluster.address)
    joined = subprocess.run([*empty, "--listen", cluster.address_of(DOWN)], capture_output=True, text=True, timeout=60)
    assert (joined.returncode != 0, FINISHED in joined.stderr) == (True, True), joined.stderr

    cluster.start(DOWN)
    cluster.wait_until_whole(lag_max=10_000)
    wait_until(lambda: formats(cluster) == {FORMAT}, "each directory has the new format")
    for name in ("node1", "coordinator"):
        assert cluster.terminate(name) == 0
        assert f"is of format {FORMAT}, written by a newer zkv" in cluster.refusal_of_old(name)
        cluster.start(name)
        cluster.wait_until_whole(lag_max=10_000)


@pytest.mark.promise("upgrade", cases=["coordinator first"])
@pytest.mark.rule(28, cases=["coordinator first"])
@pytest.mark.stored_format(11, cases=["coordinator first"])
@pytest.mark.timeout(900)
@pytest.mark.parametrize("order", ORDERS)
def test_upgrade_is_taken_back_repeated_and_finished_under_load(
    order: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    orders, code = ORDERS[order], extract_release(LAST_RELEASE, tmp_path / "code")
    with (
        ReleasedCluster(code, coordinators=orders.up.count("coordinator")) as cluster,
        Scene(cluster, tmp_path) as scene,
    ):
        upgrade = Upgrade(scene, capsys)
        upgrade.restart_all(orders.up, is_old=False, stage=0)
        cluster.wait_until_recorded(PROTOCOL_VERSION)
        upgrade.followed.save(upgrade.tenants.FIRST)
        upgrade.restart_all(orders.back, is_old=True, stage=1)
        upgrade.restart_all(orders.again, is_old=False)
        cluster.wait_until_recorded(PROTOCOL_VERSION)

        cluster.kill(DOWN)
        upgrade.finish()
        running = [name for name in cluster.names if name != DOWN]
        wait_until(lambda: formats(cluster, *running) == {FORMAT}, "the running processes mark their directories")
        require_refusals(cluster, tmp_path / "node9")
        upgrade.exercise(stage=2)
        upgrade.check()
        cluster.wait_until_whole()
        read = cluster.released("get", "grace", "--address", cluster.address)
        assert subprocess.check_output(read).strip() == scene.client.get("grace"), "a client of the last release works"
        assert cluster.died() == {}

    with ReleasedCluster(code, gateways=0, nodes=1) as old, old.client(timeout_s=60) as client:
        upgrade.followed.restore_saved(old, upgrade.tenants.FIRST)
        upgrade.tenants.check_restored(client)
