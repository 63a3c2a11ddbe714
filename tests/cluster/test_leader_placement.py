"""Real leaders leave a node with a slow disk and follow the zone of their table, and the commands say why."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

import zkv
from tests.cluster.supervised import Supervised, with_fault
from tests.cluster.waits import wait_until
from zkv.core.client import admin
from zkv.core.shard.descriptor import leader_of
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def run(cluster: Cluster, *arguments: str) -> str:
    command = [sys.executable, "-m", "zkv", *arguments, "--address", ",".join(cluster.addresses())]
    return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


def leaders(client: zkv.Client) -> set[str]:
    return set(map(leader_of, client.shard_map().shards))


def test_table_prefers_a_zone(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client(timeout_s=30.0) as client:
        client.ask(admin.change_node("node3", "set", zone="east")).result()
        run(cluster, "backup", str(tmp_path / "saved"))
        run(cluster, "table", "set", "default", "--leader-zone", "east")
        run(cluster, "restore", str(tmp_path / "saved"), "--replace", "--yes")
        wait_until(lambda: leaders(client) == {"node3"}, "zone east leads")
        assert "prefers zone east for leaders: node3" in run(cluster, "explain", "key", "k")
        assert "east" in run(cluster, "tables")
        run(cluster, "table", "set", "default", "--leader-zone", "")
        assert "east" not in run(cluster, "tables")


@pytest.mark.parametrize("has_writes", [True, False], ids=["writes", "idle"])
def test_node_with_flushes_of_500_ms_leads_nothing(tmp_path: Path, *, has_writes: bool) -> None:
    trigger = tmp_path / "slow"
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=30.0) as client:
        client.ask(admin.change_node("node3", "set", zone="east")).result()
        client.set_leader_zone("default", "east")
        cluster.kill("node3")
        wait_until(lambda: "node3" not in leaders(client), "the others lead")
        with Supervised("node3", with_fault("throttled", trigger, cluster.command("node3")), tmp_path / "log"):
            wait_until(lambda: leaders(client) == {"node3"}, "node3 leads all shards")
            trigger.touch()
            began_s = time.monotonic()

            def have_left() -> bool:
                if has_writes:
                    client.mput({b"%d" % number: b"v" for number in range(30)})
                return "node3" not in leaders(client)

            wait_until(have_left, "node3 leads nothing")
            sys.stdout.write(f"node3 leads nothing after {time.monotonic() - began_s:.1f} s\n")
            assert "warning: node3 is slow: a log flush takes" in run(cluster, "health", "--wait", "30")
            assert "leaders avoid it" in run(cluster, "explain", "node", "node3")
