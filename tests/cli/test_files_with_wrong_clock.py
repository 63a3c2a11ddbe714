"""Imports and exports judge TTLs by the cluster's time, whatever the clock of their own machine shows (rule 75)."""

import time

import pytest
import redis

from zkv.cli.main import run
from zkv.net import machine

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.parametrize("export_ahead_s", [-7_200, 7_200])
@pytest.mark.parametrize("name", ["a.jsonl", "a.rdb"])
def test_ttl_survives_wrong_clocks(zkv_cluster, tmp_path, monkeypatch, name, export_ahead_s):
    def command(verb, ahead_s):
        with monkeypatch.context() as patch:
            patch.setattr(machine, "machine_id", lambda: "laptop")
            for owner, clock in (machine, "wall_s"), (time, "time"):
                patch.setattr(owner, clock, lambda: time.time_ns() / 1e9 + ahead_s)
            assert run([verb, str(tmp_path / name), "--address", zkv_cluster.address]) == 0

    with redis.Redis.from_url(zkv_cluster.redis_url) as keys, zkv_cluster.client(timeout_s=30) as client:
        client.put("token", "1", ttl_s=1_800)
        keys.set("token", "1", ex=1_800)
        command("export", export_ahead_s)
        client.delete("token")
        keys.delete("token")
        command("import", -export_ahead_s)
        assert 1_500 < (keys.ttl("token") if name == "a.rdb" else client.get_entry("token").ttl_s) <= 1_801
