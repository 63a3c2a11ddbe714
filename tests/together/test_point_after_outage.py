"""A TTL stands still while all nodes are stopped, so a restore to a later point has the row."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.cluster.backup_follower import Follower
from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

TTL_S = 12


def test_point_has_a_row_whose_ttl_is_shorter_than_the_outage(tmp_path: Path) -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=20) as client:
        client.create_table("sessions", "range")
        with Follower(cluster, str(tmp_path), "--timeout", "3") as follower:
            follower.next_point()
            client.put("long", "grace", table="sessions", ttl_s=3_600)
            client.put("short", "ada", table="sessions", ttl_s=TTL_S)
            end_s = time.monotonic() + TTL_S
            follower.point_after_now()
            cluster.kill("node1")
            wait_until(lambda: time.monotonic() > end_s, "the outage has outlasted the TTL")
            cluster.start("node1")
            client.get("short", table="sessions")
            follower.point_after_now()
        live = {key: client.get_entry(key, table="sessions") for key in ("short", "long")}
        assert live["short"] is not None, "the row has expired in the cluster"
        began_s = time.monotonic()
        restore = ["restore", str(tmp_path), "--to", "latest", "--table", "sessions", "--as", "restored"]
        subprocess.run([sys.executable, "-m", "zkv", *restore, "--address", cluster.address], check=True)
        for key, entry in live.items():
            restored = client.get_entry(key, table="restored")
            left_s = 0 if restored is None else restored.ttl_s
            assert left_s >= entry.ttl_s - (time.monotonic() - began_s), key
