"""`--nodes` and `--workers` on real processes: supervision, and the loss of a whole machine."""

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import count, product
from pathlib import Path
from threading import Event

import pymongo
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import zkv
from tests.cluster.machines import Machine, http, is_ready, machines
from tests.cluster.waits import has_no_operators, wait_until
from zkv.core.client import admin
from zkv.exit_codes import Exit
from zkv.ids import machine_of

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(sys.platform != "linux", reason="workers need Linux")]


def test_nodes_are_added_restarted_and_never_dropped(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with machines(tmp_path, "a") as (machine,):
        machine.start("coordinator", "node", count=1)
        with zkv.connect(machine.cluster, timeout_s=60) as client:
            client.put("key", "kept")
            machine.stop("node", by=signal.SIGTERM)
            machine.start("node")
            second, pid = machine.ports["node-metrics"] + 1, machine.directory / "node/+2/pid"
            wait_until(lambda: is_ready(second), "the second node serves")
            assert (client.get("key"), sorted(one.node for one in client.shard_map().nodes)) == (b"kept", ["a", "a+2"])
        killed = pid.read_text()
        os.kill(int(killed), signal.SIGKILL)
        wait_until(lambda: pid.read_text() != killed and is_ready(second), "it is restarted")
        machine.processes["node"].send_signal(signal.SIGHUP)
        log = []
        wait_until(lambda: log.append(capfd.readouterr().err) or "".join(log).count("SIGHUP: the") == 2, "both reload")
        assert machine.stop("node", by=signal.SIGTERM) == [Exit.OK]
        assert subprocess.call(machine.command("node", 1), timeout=60) == Exit.START
        assert "the replicas of a+2" in capfd.readouterr().err
        shutil.rmtree(machine.directory / "node/log")
        machine.start("node")
        wait_until(lambda: log.append(capfd.readouterr().err) or "fix the cause" in "".join(log), "the first ends")
        assert "the data of other nodes" in "".join(log)
        wait_until(lambda: is_ready(second, "/healthz"), "the second node runs")
        assert machine.stop("node", by=signal.SIGTERM) == [Exit.STORAGE]


def write(machine: Machine, key: str) -> None:
    """Write by each protocol, on new connections and without retries."""
    status, body = http(machine.ports["http"], "PUT", f"/v1/tables/default/keys/{key}", b"1")
    assert status < 300, body
    with redis.Redis("127.0.0.1", machine.ports["redis"], socket_timeout=60, retry=Retry(NoBackoff(), 0)) as keys:
        keys.set(key, 1)
    with pymongo.MongoClient(machine.at["mongos"], retryWrites=False) as documents:
        documents.shop.items.insert_one({"_id": key})


def is_spread(client: zkv.Client) -> bool:
    shards = client.shard_map().shards
    return all(sorted(machine_of(voter.node) for voter in one.membership.voters) == list("abc") for one in shards)


def stop_under_load(client: zkv.Client, lost: Machine, others: list[Machine]) -> list[str]:
    """Kill a machine while the others get writes. Return the acknowledged keys."""
    elected, done, written = Event(), Event(), []

    def load(machine: Machine) -> None:
        for number in count():
            must_succeed, key = elected.is_set(), f"{lost.name}{machine.name}{number}"
            try:
                write(machine, key)
                written.append(key)
            except AssertionError, redis.RedisError, pymongo.errors.PyMongoError:
                if must_succeed:
                    raise
            if done.is_set():
                return

    def has_leaders() -> bool:
        shards = client.shard_map().shards
        leaders = [voter.node for one in shards for voter in one.membership.voters if voter.replica == one.leader]
        return len(leaders) == len(shards) and lost.name not in map(machine_of, leaders)

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(load, one) for one in others]
        try:
            wait_until(lambda: len(written) > 10, "the load runs")
            lost.stop()
            wait_until(has_leaders, "the elections end")
            elected.set()
            wanted = len(written) + 80
            wait_until(lambda: len(written) > wanted or any(one.done() for one in loads), "the load goes on")
        finally:
            done.set()
        for one in loads:
            one.result()
    return written


@pytest.mark.timeout(400)
def test_any_one_of_three_machines_stops_under_load(tmp_path: Path) -> None:
    with machines(tmp_path, "abc") as three:
        for one in three:
            one.start()
        for one in three:
            one.wait_until_ready()
        write(three[0], "first")
        written = []
        with zkv.connect(three[0].cluster, timeout_s=60) as client:
            wait_until(lambda: is_spread(client), "each machine has one replica of each shard")
            # During a move within a machine, that machine briefly has two of a shard's four voters.
            client.ask(admin.change_settings(balance=False)).result()
            for lost in three:
                wait_until(lambda: has_no_operators(client) and is_spread(client), "no replica moves")
                others = [one for one in three if one is not lost]
                written += stop_under_load(client, lost, others)
                assert [one.served() for one in others] == [set(product(("http", "redis", "mongo"), "12"))] * 2
                lost.start()
                lost.wait_until_ready()
            assert {client.get(key) for key in written} == {b"1"}
        with redis.Redis("127.0.0.1", lost.ports["redis"]) as keys, pymongo.MongoClient(lost.at["mongo"]) as documents:
            assert keys.exists(*written) == len(written)
            assert documents.shop.items.count_documents({"_id": {"$in": written}}) == len(written)
