"""Rows with a TTL, and locks, on a real cluster."""

import asyncio
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import zkv
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=20) as client:
        yield client


def run_until(condition: Callable[[], bool], *, within_s: float) -> float:
    """Ask again until the condition holds. Returns the time that this took."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < within_s
    return time.monotonic() - began


def test_row_exists_until_it_expires(client: zkv.Client) -> None:
    began = time.monotonic()
    version = client.put("session", "data", ttl_s=1)
    assert client.get("session") == b"data"
    entry = client.get_entry("session")
    assert entry is not None
    assert entry.value == b"data"
    assert entry.ttl_s is not None
    assert 0 <= entry.ttl_s <= 1
    assert client.wait("session", version=version, timeout_s=20)
    assert time.monotonic() - began >= 1
    assert client.get("session") is None
    assert not client.expire("session", 5)


def test_expire_changes_and_removes_the_ttl(client: zkv.Client) -> None:
    version = client.put("moved", "1", ttl_s=0.5)
    assert client.expire("moved", None)
    assert not client.wait("moved", version=version, timeout_s=1)
    assert client.expire("moved", 0.2, if_version=version)
    assert client.wait("moved", version=version, timeout_s=20)
    with pytest.raises(zkv.ConditionFailed):
        client.expire("moved", 1, if_version=version)


def test_lock_is_renewed_and_passes_to_the_next_client(client: zkv.Client) -> None:
    with client.lock("job", ttl_s=0.6) as first:
        assert first.owned()
        assert not client.lock("job", wait_s=1.5).acquire(), "the lock was not renewed"
        with ThreadPoolExecutor(1) as pool:
            second = client.lock("job", wait_s=20)
            waiting = pool.submit(second.acquire)
            token = first.token
            first.release()
            assert waiting.result(20)
    assert token is not None
    assert second.token is not None
    assert second.token > token
    second.release()
    with pytest.raises(zkv.InvalidRequest):
        second.release()


def test_lost_lock_is_reported(client: zkv.Client) -> None:
    lock = client.lock("short", ttl_s=0.2)
    assert lock.acquire()
    run_until(lambda: not lock.owned(), within_s=20)
    with pytest.raises(zkv.ConditionFailed, match="was lost"):
        lock.extend()
    with pytest.raises(zkv.ConditionFailed, match="was lost"):
        lock.release()


def test_no_lock_has_two_holders_when_a_leader_fails(client: zkv.Client, zkv_cluster: Cluster) -> None:
    """Each holder writes its token to an entry with the condition that it still holds the lock."""
    leader = zkv_cluster.leader_of("failover")
    with client.lock("failover", ttl_s=3) as first:
        zkv_cluster.kill(leader)
        assert not client.lock("failover", wait_s=4).acquire()
        assert first.owned()
    row = client.put("row", "1", ttl_s=2)
    with client.lock("failover", ttl_s=3) as second:
        assert first.token is None
        assert second.owned()
    zkv_cluster.start(leader)
    zkv_cluster.wait_until_whole()
    assert client.wait("row", version=row, timeout_s=20)
    assert client.get("row") is None


def test_asyncio_lock_excludes_the_other_client(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> None:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            async with own.lock("async", ttl_s=0.6) as lock:
                assert not await own.lock("async", wait_s=1.2).acquire()
                assert await lock.owned()
            assert await own.get("async") is None

    asyncio.run(main())


def test_lease_keeps_its_keys_and_deletes_them_together(client: zkv.Client) -> None:
    with client.lease(ttl_s=0.6) as lease:
        keys = [f"lease/{number}" for number in range(8)]
        versions = [lease.put(key, "1") for key in keys]
        assert not client.wait(keys[0], version=versions[0], timeout_s=1.5), "the lease was not renewed"
        client.put(keys[7], "of another client")
    assert [client.get(key) for key in keys] == [*[None] * 7, b"of another client"]
    with pytest.raises(zkv.ConditionFailed, match="lease has ended"):
        lease.put("late", "1")


def test_keys_of_a_silent_client_expire(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> None:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            async with own.lease(ttl_s=30) as kept:
                await kept.put("kept", "1")
                lease = own.lease(ttl_s=0.3)
                version = await lease.put("silent", "1")
                assert await own.wait("silent", version=version, timeout_s=20)
                assert lease.remaining_s == 0
                with pytest.raises(zkv.ConditionFailed, match="lease has ended"):
                    await lease.renew()
                assert await own.get("kept") == b"1"
            assert await own.get("kept") is None

    asyncio.run(main())


def test_lock_command_runs_a_command(zkv_cluster: Cluster, client: zkv.Client) -> None:
    address = ["--address", zkv_cluster.address]
    assert run(["lock", "cli", *address, "--", "sh", "-c", "exit 7"]) == 7
    with client.lock("cli"):
        assert run(["lock", "cli", "--wait", "100ms", *address, "--", "true"]) == 4
    assert run(["put", "brief", "1", "--ttl", "100ms", *address]) == 0
    run_until(lambda: run(["get", "brief", *address]) == 3, within_s=20)
    assert run(["put", "brief", "1", "--ttl", "soon", *address]) == 2
    assert run(["lock", "cli", *address, "--", "/no/such/command"]) == 1
    assert client.get("cli") is None


@pytest.mark.release
def test_busy_lease_lasts_as_long_as_its_block(client: zkv.Client) -> None:
    def write(first: int) -> None:
        while time.monotonic() - began < 6:
            lease.put(keys[first], "1")

    keys, began = [f"busy/{number}" for number in range(4)], time.monotonic()
    with client.lease(ttl_s=2) as lease, ThreadPoolExecutor() as pool:
        lease.put("busy/quiet", "1")
        list(pool.map(write, [0, 1, 2, 3, 3]))
        assert None not in client.mget([*keys, "busy/quiet"]).values()
    assert set(client.mget(keys).values()) == {None}
