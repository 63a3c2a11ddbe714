"""Stock clients of Sentinels and of a Redis Cluster continue when their gateway is killed. With -s, it prints times."""

import importlib
import os
import shutil
import signal
import subprocess
import sys
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
import redis

from tests.gateway.redis.celery_workers import stop
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.filterwarnings("default")]

FOLDER = Path(__file__).parent / "queues"
CLIENTS = {
    "redis-py": [sys.executable, FOLDER / "redis_py_failover.py"],
    "ioredis": ["node", FOLDER / "ioredis_failover.js"],
}
JOBS = int(os.environ.get("CELERY_JOBS", "5000"))
PRODUCERS, WORKERS = 50, 24
WITHOUT_GOSSIP = ["--without-gossip", "--without-mingle", "--without-heartbeat"]  # its cost is quadratic in the workers
STALL_S = 240.0  # longer than Celery takes to deliver a job again


@contextmanager
def gateways_as(mode, count, *further):
    """A cluster, and the ports at which its gateways answer in this mode."""
    flag = {"sentinel": "--sentinel", "cluster": "--redis-cluster"}[mode]
    with ClaimedPorts(count) as claimed:
        ports = enumerate(claimed.ports, 1)
        options = {f"gateway{number}": [flag, f"127.0.0.1:{port}", *further] for number, port in ports}
        with Cluster(gateways=count, options=options) as cluster:
            yield cluster, claimed.ports


def served_at(client, count):
    times_s = [time.monotonic()]
    for _ in range(count):
        assert client.stdout.readline() == b"served\n"
        times_s.append(time.monotonic())
    return times_s


@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
@pytest.mark.parametrize("name", CLIENTS)
def test_a_client_is_served_again(name, mode):
    has_node = shutil.which("node") and not subprocess.run(["node", "-e", "require('ioredis')"], check=False).returncode
    if name == "ioredis" and not has_node:
        pytest.skip("ioredis is not installed")
    with gateways_as(mode, 3) as (cluster, ports):
        command = [*CLIENTS[name], mode, *map(str, ports)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            served_at(client, 100)
            for gateway in ("gateway1", "gateway2"):
                cluster.kill(gateway)
                pause_s = max(later - earlier for earlier, later in pairwise(served_at(client, 150)))
                sys.stdout.write(f"\n{name}, {mode}: served again {pause_s:.2f} s after {gateway} was killed")
            client.stdin.close()
            served = 400 + len(client.stdout.readlines())
        with redis.from_url(cluster.gateway("gateway3").redis_url) as store:
            total = sum(map(int, store.mget([f"counter:{number}" for number in range(20)])))
    assert served <= total <= served + 3  # an increment without a reply at each kill, and at the end


def test_clients_of_a_cluster_use_a_gateway_that_has_returned():
    with gateways_as("cluster", 2) as (cluster, ports):
        cluster.kill("gateway2")
        while len(redis.Redis(port=ports[0]).execute_command("CLUSTER", "SLOTS")) > 1:
            time.sleep(0.05)
        with redis.RedisCluster("127.0.0.1", ports[0]) as client:
            cluster.start("gateway2")
            rounds = 0
            while len(client.get_primaries()) < 2 or rounds < 3:
                rounds += 1
                assert [client.incr(f"key:{number}") for number in range(50)] == [rounds] * 50
            everywhere = {"target_nodes": client.PRIMARIES}
            assert len([*client.scan_iter()]) == len(client.keys(**everywhere)) == client.dbsize(**everywhere) == 50


def wait_until(count, wanted, log):
    seen, progress_s = 0, time.monotonic()
    while (now := count()) < wanted:
        if now > seen:
            seen, progress_s = now, time.monotonic()
        assert time.monotonic() - progress_s < STALL_S, f"stalled at {seen}:\n{log.read_text()[-3_000:]}"
        time.sleep(0.05 + wanted / 100_000)


@pytest.mark.timeout(7_200)
def test_celery_does_all_jobs_and_a_chord(tmp_path, monkeypatch):
    celery = pytest.importorskip("celery")
    pytest.importorskip("redis", minversion="6.1")  # for kombu; arq installs an older one
    done, log, parts = tmp_path / "done", tmp_path / "worker.log", JOBS // 50
    done.touch()

    def jobs_done():
        return len(set(done.read_bytes().split()))

    with gateways_as("sentinel", 2, "--redeliver", "celery*") as (cluster, ports), log.open("wb") as output:
        monkeypatch.setenv("SENTINEL_URL", ";".join(f"sentinel://127.0.0.1:{port}/0" for port in ports))
        monkeypatch.setenv("DONE_FILE", str(done))
        jobs, began_s = importlib.import_module("tests.gateway.redis.queues.celery_chord"), time.monotonic()
        with ThreadPoolExecutor(PRODUCERS) as pool:
            assert sum(1 for _ in pool.map(jobs.record.delay, range(JOBS))) == JOBS
        result = celery.chord([jobs.part.s(number) for number in range(parts)])(jobs.join.s())
        sys.stdout.write(f"\n{JOBS} jobs and a chord of {parts} queued after {time.monotonic() - began_s:.0f} s\n")
        command = [sys.executable, "-m", "celery", "-A", jobs.__name__, "worker", "-c", "1", *WITHOUT_GOSSIP, "-n"]
        with ExitStack() as workers:
            for number in range(WORKERS):
                worker = subprocess.Popen([*command, f"worker{number}"], stdout=output, stderr=output)
                workers.callback(stop, workers.enter_context(worker))
            for share, name in ((0.2, "gateway1"), (0.5, "node1")):
                wait_until(jobs_done, JOBS * share, log)
                cluster.kill(name)
            wait_until(jobs_done, JOBS, log)
            checksum = jobs.celery.AsyncResult(result.id).get(timeout=STALL_S + parts / 5)
    assert checksum == zlib.crc32("".join(map(jobs.part, range(parts))).encode())
    twice = len(done.read_bytes().split()) - JOBS
    sys.stdout.write(f"all done after {time.monotonic() - began_s:.0f} s; {twice} jobs ran twice\n")


@pytest.mark.timeout(7_200)
def test_100_celery_workers_lose_no_task_when_a_gateway_and_a_node_are_killed(tmp_path):
    celery = pytest.importorskip("celery")
    pytest.importorskip("redis", minversion="6.1")  # for kombu; arq installs an older one
    done, log = tmp_path / "done", tmp_path / "worker.log"
    done.touch()
    command = [sys.executable, "-m", "tests.gateway.redis.queues.celery_many_workers", "100", *WITHOUT_GOSSIP]
    with gateways_as("sentinel", 2, "--redeliver", "celery*") as (cluster, ports), ExitStack() as stack:
        url, output = ";".join(f"sentinel://127.0.0.1:{port}/0" for port in ports), stack.enter_context(log.open("wb"))
        environment = os.environ | {"SENTINEL_URL": url, "DONE_FILE": str(done)}
        workers = subprocess.Popen(command, stdout=output, stderr=output, env=environment, process_group=0)
        stack.callback(os.killpg, stack.enter_context(workers).pid, signal.SIGKILL)
        stores = {
            name: stack.enter_context(redis.from_url(cluster.gateway(name).redis_url))
            for name in ("gateway1", "gateway2")
        }

        def blocked_at(name):
            return stores[name].info("clients")["blocked_clients"]

        wait_until(lambda: sum(map(blocked_at, stores)), 100, log)
        spare, used = sorted(stores, key=blocked_at)
        producer = stack.enter_context(celery.Celery(broker=cluster.gateway(spare).redis_url, set_as_current=False))
        # Celery resizes the pools of the whole process at its first use, which fails if one of them is in use.
        pytest.importorskip("kombu.pools").reset()
        assert producer.producer_pool is not None
        pool, began_s = stack.enter_context(ThreadPoolExecutor(8)), time.monotonic()
        sent = pool.map(lambda number: producer.send_task("record", (number,), ignore_result=True), range(JOBS))
        for share, name in ((0.2, used), (0.5, "node1")):
            wait_until(lambda: len(done.read_bytes().split()), JOBS * share, log)
            cluster.kill(name)
        assert len([*sent]) == JOBS
        wait_until(lambda: len(set(done.read_bytes().split())), JOBS, log)
    twice = len(done.read_bytes().split()) - JOBS
    sys.stdout.write(f"\n{JOBS} tasks done after {time.monotonic() - began_s:.0f} s; {twice} ran twice\n")
