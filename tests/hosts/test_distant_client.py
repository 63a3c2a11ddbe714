"""A secured client with real TCP: far away on a thin link, or behind a NAT that forgets its connections."""

import asyncio
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

import zkv
from tests.hosts.hosts import LAPTOP, Hosts, ip
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.net.direct_request import ask_directly
from zkv.net.keys import PROCESS_KEYS, read_keys

pytestmark = pytest.mark.release
MIB = 1024 * 1024
PASSWORD = "a-long-password"


@contextmanager
def sent_once(hosts: Hosts, what: str, size: int) -> Iterator[None]:
    """Check the bytes on the client's link, in both directions together, with the headers of TCP and IP."""

    def count() -> float:
        return sum(hosts[LAPTOP].sent[host] + hosts[host].sent[LAPTOP] for host in (1, 2, 3))

    before, began_s = count(), time.monotonic()
    yield
    times = (count() - before) / size
    print(f"{what}: {times:.2f} times its bytes in {time.monotonic() - began_s:.1f} s")  # noqa: T201
    assert times <= 1.3, what


def test_everything_works_from_600_ms_at_5_mbit() -> None:
    small, large = os.urandom(MIB // 4), os.urandom(8 * MIB)
    with Hosts() as hosts:
        hosts.zkv("role", "grant", "all", "admin", "*", check=True)
        hosts.zkv("user", "add", "ann", "--role", "all", stdin=PASSWORD, check=True)
        hosts.distance(LAPTOP, 600)
        hosts.thin(LAPTOP, 5)
        with hosts.on(LAPTOP):
            target = f"zkv://ann:{PASSWORD}@{hosts.address}/?keys={hosts.home}/keys/client.keys"
            client = zkv.connect(target, timeout_s=60)
        with client:
            assert client.get("small") is None
            with sent_once(hosts, "put and get", 2 * len(small)):
                client.put("small", small)
                assert client.get("small") == small
            with client.lock("lock"), sent_once(hosts, "transaction", len(small)), client.transaction() as txn:
                assert txn.get("part0") is None
                for number in range(8):
                    txn.put(f"part{number}", small[number::8])
            queue = client.queue("jobs", codec="bytes")
            with sent_once(hosts, "queue", 2 * len(small)):
                queue.put(small)
                with next(iter(queue.jobs(timeout_s=60))) as job:
                    assert job.value == small
            with sent_once(hosts, "upload", len(large)):
                client.put("large", large)
            with sent_once(hosts, "download", len(large)):
                assert client.get("large") == large
        hosts.zkv("health", "--timeout", 60, host=LAPTOP, check=True)
        with sent_once(hosts, "backup", len(large) + 2 * len(small)):
            hosts.zkv("backup", "all.zkv", "--timeout", 60, host=LAPTOP, check=True)
        hosts.zkv("backups", "verify", "all.zkv", check=True)


def test_rows_cross_a_thin_link_once() -> None:
    rows = {b"key%d" % number: os.urandom(MIB // 2) for number in range(4)}

    async def with_asyncio() -> None:
        async with await zkv.connect_async(hosts.address, keys=str(hosts.home / "keys/admin.keys")) as client:
            await client.mput(rows, timeout_s=30)
            assert await client.get("key0") == rows[b"key0"]
            assert await client.mget(rows, timeout_s=30) == rows

    with Hosts() as hosts:
        hosts.distance(LAPTOP, 30)
        hosts.thin(LAPTOP, 5)
        with hosts.on(LAPTOP), sent_once(hosts, "asyncio", 9 * MIB // 2):
            asyncio.run(with_asyncio())
        with hosts.connect(LAPTOP, timeout_s=30) as client:
            for number in range(40):
                client.get(f"opens lanes {number}")
            with sent_once(hosts, "lanes", 4 * MIB):
                for _ in range(8):
                    assert client.get("key0") == rows[b"key0"]


def test_direct_request_reaches_a_distant_process(monkeypatch: pytest.MonkeyPatch) -> None:
    with Hosts() as hosts, hosts.on(LAPTOP):
        hosts.distance(LAPTOP, 600)
        monkeypatch.setattr(PROCESS_KEYS, "current", read_keys(hosts.home / "keys/admin.keys"))
        assert isinstance(ask_directly(f"{ip(1)}:7400", StatsRequest(1), 30), StatusAnswer)


def test_write_succeeds_after_a_nat_has_forgotten_all_connections() -> None:
    with Hosts() as hosts, hosts.connect(LAPTOP) as client:
        for size in (1, MIB, 1):
            for number in range(20):
                client.put(f"key{number}", "before")
            hosts.forget_connections(LAPTOP)
            client.put("key0", bytes(size))
