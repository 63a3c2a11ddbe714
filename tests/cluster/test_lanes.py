"""Lanes of the synchronous client with real processes."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

import zkv
from tests.client.fake_server import open_lane
from tests.cluster.waits import wait_until
from tests.conformance.forks import run_in_child
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

THREADS = 4


def increment_alone(client: zkv.Client) -> int:
    return client.increment("n", table="counts")


def increment_after_scan(client: zkv.Client) -> int:
    def increment(txn: zkv.Transaction) -> int:
        total = 1 + sum(int(value) for _, value in txn.scan(table="counts"))
        txn.put("n", str(total), table="counts")
        return total

    return client.transact(increment)


@pytest.mark.parametrize("increment", [increment_alone, increment_after_scan])
def test_each_increment_is_applied_once_although_leaders_fail(increment: Callable[[zkv.Client], int]) -> None:
    with Cluster() as cluster, cluster.client(timeout_s=60) as client, ThreadPoolExecutor(THREADS) as pool:
        client.create_table("counts", "range")
        sums: list[int] = []
        stopped = threading.Event()

        def count() -> None:
            while not stopped.is_set():
                sums.append(increment(client))

        def wait_for_progress() -> None:
            wanted = len(sums) + 100
            wait_until(lambda: len(sums) > wanted or any(one.done() for one in counters), "the increments continue")

        counters = [pool.submit(count) for _ in range(THREADS)]
        try:
            for fail, recover in [(cluster.kill, cluster.start), (cluster.pause, cluster.resume)] * 2:
                wait_for_progress()
                fail(leader := cluster.leader_of("n", table="counts"))
                wait_for_progress()
                recover(leader)
        finally:
            stopped.set()
        assert [one.result() for one in counters] == [None] * THREADS
        assert sorted(sums) == list(range(1, len(sums) + 1))
        assert client.get("n", table="counts") == b"%d" % len(sums)
        assert sum(lane.path._sequence for lane in client._io.lanes._lanes) > len(sums) / 4, "lanes were in use"


def test_lanes_work_with_keys_beside_waits_and_after_a_fork() -> None:
    with Cluster(secure=True) as cluster, cluster.client(timeout_s=30) as client, ThreadPoolExecutor(2) as pool:
        changes = client.watch("end")
        waits = [pool.submit(next, changes), pool.submit(client.wait, "end", version=0)]

        def use(key: str) -> None:
            open_lane(client, key)
            version = client.put(key, "1", ttl_s=60)
            with pytest.raises(zkv.ConditionFailed):
                client.put(key, "2", ttl_s=60, if_version=version + 1)
            assert (client.increment(key, ttl_s=5), client.expire(key, 600)) == (2, True)
            entry = client.get_entry(key)
            assert 60 < entry.ttl_s <= 600
            assert client._io.lanes._lanes[0].path._sequence >= 4
            client.put(key, large := bytes(3_000_000))
            assert client.get(key) == large

        use("parent")
        assert run_in_child(lambda: use("child")) == 0
        use("parent again")
        client.put("end", "")
        assert (waits[0].result().key, waits[1].result()) == (b"end", True)
