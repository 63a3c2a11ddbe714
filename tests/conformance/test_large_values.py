"""Values above 1 MiB in every call of both clients, with real processes."""

import io
import random
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.conformance.blocking import blocking_client
from zkv import limits
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster

MIB = 1024 * 1024
LARGE = random.Random(1).randbytes(2 * MIB + 77)
OTHER = random.Random(2).randbytes(MIB + 1)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as cluster, zkv.connect(cluster.address) as client:
        client.create_table("ordered", "range", delimiter="/", splits=["m"])
        yield cluster


@pytest.fixture(params=["sync", "asyncio"])
def client(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Any]:
    with zkv.connect(cluster.address) if request.param == "sync" else blocking_client(cluster.address) as client:
        yield client


@pytest.fixture
def key(request: pytest.FixtureRequest) -> bytes:
    return request.node.name.encode()


@pytest.mark.rule(56)
def test_calls_on_keys_take_and_return_large_values(client: Any, key: bytes) -> None:
    version = client.put(key, LARGE, if_absent=True, ttl_s=60)
    entry = client.get_entry(key)
    assert (entry.value == LARGE, entry.version, 0 < entry.ttl_s <= 60) == (True, version, True)
    with pytest.raises(zkv.ConditionFailed):
        client.put(key, OTHER, if_version=version + 1)
    assert client.get(key, r="any") in (LARGE, None)
    rows = {key: OTHER, key + b"2": b"small"}
    assert client.mput(rows).keys() == rows.keys()
    assert client.mget([*rows, b"missing"]) == rows | {b"missing": None}
    assert client.wait(key, version=version)
    assert client.table("default", codec="bytes").get(key) == OTHER


def test_transactions_scans_snapshots_and_changefeeds_have_large_values(client: Any, key: bytes) -> None:
    near, far = b"a" + key + b"/", b"z" + key + b"/"
    feed = client.watch(far, table="ordered")
    with client.transaction() as txn:
        txn.put(near, OTHER, table="ordered")
        txn.put(far, LARGE, table="ordered")
    appended = client.append(far, OTHER, table="ordered")
    rows = [(far, LARGE), (appended, OTHER)]
    assert [(change.key, change.value) for change in (next(feed), next(feed))] == rows
    assert list(client.scan(prefix=far, table="ordered", reverse=True)) == rows[::-1]
    with client.transaction() as txn:
        assert txn.scan(prefix=far, table="ordered") == rows
        txn.delete(near, table="ordered")
    with client.snapshot("ordered") as view:
        assert client.delete_range(prefix=far, table="ordered") == 2
        assert list(view.scan("ordered")) == rows


def test_file_stores_all_or_nothing_and_reads_any_range(client: Any, key: bytes) -> None:
    with client.open(key, "wb", if_absent=True) as file:
        file.write(LARGE[:10])
        file.write(memoryview(LARGE)[10:])
        assert client.get(key) is None
    version = file.version
    with suppress(KeyboardInterrupt), client.open(key, "wb") as file:
        file.write(LARGE[::-1])
        raise KeyboardInterrupt
    with client.open(key) as file:
        assert (file.size, file.version) == (len(LARGE), version)
        assert file.read(5) + file.read() == LARGE
        file.seek(-100, io.SEEK_END)
        assert file.read(1_000) == LARGE[-100:]
        assert file.read(1) == b""


def test_file_works_with_the_standard_library_and_checks_its_options(cluster: Cluster, key: bytes) -> None:
    with zkv.connect(cluster.address) as client:
        with io.TextIOWrapper(client.open(key, "wb")) as text:
            text.write("one\ntwo\n")
        assert client.get(key) == b"one\ntwo\n"
        assert list(client.open(key)) == [b"one\n", b"two\n"]
        client.open(key, "wb").write(b"never closed")
        assert io.TextIOWrapper(client.open(key)).read() == "one\ntwo\n"
        with pytest.raises(zkv.ConditionFailed, match="no row"):
            client.open(b"missing")
        for mode, options in (("r", {}), ("rb", {"ttl_s": 1}), ("wb", {"r": "any"}), ("wb", {"ttl_s": -1})):
            with pytest.raises(zkv.InvalidRequest):
                client.open(key, mode, **options)
        with pytest.raises(zkv.TooLarge, match=str(limits.LARGE_VALUE_BYTES_MAX)):
            client.put(key, bytes(limits.LARGE_VALUE_BYTES_MAX + 1))


def test_jobs_leases_and_pipelines_take_large_values(cluster: Cluster, key: bytes) -> None:
    with zkv.connect(cluster.address) as client:
        queue = client.queue("large", codec="bytes")
        queue.put(OTHER)
        with queue.claim() as job:
            assert job.value == OTHER
        with client.lease() as lease, client.pipeline() as pipeline:
            lease.put(key, OTHER)
            large, missing = pipeline.get(key), pipeline.get(b"missing")
            assert (large.result() == OTHER, missing.result()) == (True, None)


def test_table_with_a_quota_evicts_only_as_many_large_values_as_needed(cluster: Cluster) -> None:
    with zkv.connect(cluster.address) as client:
        client.create_table("cache", shards=1)
        client.mput({b"%d" % number: OTHER for number in range(5)}, table="cache")
        client.set_quota("cache", 7 * MIB // 2, "evict")
        wait_until(lambda: 0 < client.quotas()["cache"].used_bytes < 7 * MIB // 2, "the table is within its quota")
        wait_until(lambda: len(list(client.scan(table="cache"))) <= 3, "the rows are evicted")
        assert len(list(client.scan(table="cache"))) == 3
