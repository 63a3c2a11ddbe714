"""Real processes with a wrong time of day (rule 75)."""

import sys
from pathlib import Path

import pytest
import redis

from tests.cluster.waits import wait_until
from zkv.cli.cluster.status import load_whole_state
from zkv.monitoring.problems import all_missing, warnings
from zkv.testing import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.cluster]

# Runs zkv with a clock that is 10 minutes ahead while the file in its first argument exists.
AHEAD = """
import os, sys, time
true_s, trigger = time.time, sys.argv.pop(1)
time.time = lambda: true_s() + 630 * os.path.exists(trigger)
from zkv.__main__ import main
main()
"""


def test_one_wrong_clock_expires_no_key_but_a_jump_of_all_does(tmp_path: Path) -> None:
    class WithClocks(Cluster):
        def command(self, name: str) -> list[str]:
            return [sys.executable, "-c", AHEAD, str(tmp_path / name), *super().command(name)[3:]]

    (tmp_path / "gateway2").touch()
    with WithClocks(gateways=2) as cluster, cluster.client() as client:

        def named() -> list[str]:
            return [
                line.partition(" the cluster's")[0] for line in warnings(load_whole_state(client)) if "clock" in line
            ]

        first, second = (redis.from_url(gateway.redis_url) for gateway in cluster.gateways)
        first.set("lock", "first", ex=300)
        assert second.set("lock", "second", nx=True) is None
        wait_until(lambda: named() == ["the clock of gateway gateway2 is 10 min ahead of"], "a warning")
        wait_until(lambda: not all_missing(load_whole_state(client)), "health")

        (tmp_path / "node1").touch()
        (tmp_path / "gateway1").touch()
        assert first.get("lock") == b"first"
        wait_until(
            lambda: "the clock of this gateway is 10 min ahead" in cluster.log("gateway1"), "a line about the gateway"
        )
        wait_until(lambda: "the clock of node1 is 10 min ahead" in cluster.log("gateway1"), "a line about the node")
        assert "the clock of node1 is 10 min ahead of" in named()
        assert first.get("lock") == b"first"

        for name in cluster.running():
            (tmp_path / name).touch()
        wait_until(lambda: first.get("lock") is None, "the expiry")
        first.close()
        second.close()
