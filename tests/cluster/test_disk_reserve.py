"""A node keeps its reserve, frees the space of a dropped table, and tells its operator and clients of a full disk."""

import json
import os
import shutil
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from typing import Any

import pymongo
import pytest
import redis

import zkv
from tests.cluster.full_disks import figure, rows_bytes, shows_full
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

MIB = 1 << 20
VALUE = os.urandom(500_000)
MESSAGE = "disk full.*delete rows, drop a table or enlarge the disk"


def health(cluster: Cluster) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "zkv", "health", "--address", cluster.address, "--timeout", "30"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def fill_into_reserve(cluster: Cluster, small_disk: SmallDisk) -> bool:
    """Whether the node shows a full disk. A compaction that ends frees space, so the caller repeats it."""
    small_disk.fill(left=figure(cluster, "node1", "disk_reserve_bytes") - 20 * MIB)
    return shows_full(cluster, "node1")


def test_compactions_leave_space_free(small_disk: SmallDisk) -> None:
    is_over, free = threading.Event(), list[int]()

    def watch() -> None:
        while not is_over.wait(0.005):
            free.append(shutil.disk_usage(small_disk.path).free)

    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=60) as client:
        client.create_table("big", shards=1, replicas=1)
        for number in range(240):
            wait_until(lambda key=f"row{number * 37 % 240}": bool(client.put(key, VALUE, table="big")), "a put")
        wait_until(lambda: figure(cluster, "node1", "disk_reserve_bytes") < 112 * MIB, "compactions have no backlog")
        small_disk.fill(left=80 * MIB)
        watcher = threading.Thread(target=watch)
        watcher.start()
        try:
            for number in range(12):  # each table makes the node flush, and ten flushes begin a compaction
                client.mdelete([f"row{number}", f"row{99 - number}"], table="big")
                client.create_table(f"t{number}", shards=1, replicas=1)
                client.drop_table(f"t{number}")
        finally:
            is_over.set()
            watcher.join()
        assert (cluster.died(), client.get("row200", table="big")) == ({}, VALUE)
        assert min(free) >= 16 * MIB


@pytest.mark.parametrize("engine", ["rocksdb", "sqlite"])
def test_dropped_table_frees_its_space_without_further_writes(engine: str) -> None:
    with Cluster(nodes=1, options={"node1": ["--engine", engine]}) as cluster, cluster.client(timeout_s=60) as client:
        client.create_table("big", replicas=1)
        for number in range(200):
            client.put(f"row{number}", VALUE, table="big")
        wait_until(lambda: rows_bytes(cluster, "node1") > 60 * MIB, "the rows are in files")
        client.drop_table("big")
        wait_until(lambda: rows_bytes(cluster, "node1") < 20 * MIB, "the space is free")


def test_health_and_errors_name_the_full_disk(small_disk: SmallDisk) -> None:
    with (
        Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster,
        cluster.client(timeout_s=30) as client,
        redis.Redis.from_url(cluster.redis_url) as cache,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
    ):
        cache.set("old", "value")
        mongo.shop.people.insert_one({"_id": 1})
        small_disk.fill(left=figure(cluster, "node1", "disk_reserve_bytes") + 30 * MIB)
        wait_until(lambda: bool(figure(cluster, "node1", "disk_low")), "the node reports a low disk")
        low = health(cluster)
        assert (low.returncode, "warning: the disk of node1 fills up" in low.stderr) == (0, True)

        small_disk.fill(left=30 * MIB)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")
        full = health(cluster)
        assert (full.returncode, full.stdout.startswith("node1 has a full disk")) == (1, True)
        with pytest.raises(zkv.OutOfDiskSpace, match=MESSAGE):
            client.put("key", "value")
        with pytest.raises(redis.OutOfMemoryError, match=MESSAGE):
            cache.set("key", "value")
        with pytest.raises(pymongo.errors.OperationFailure, match=MESSAGE):
            mongo.shop.people.insert_one({"_id": 2})
        request = urllib.request.Request(f"{cluster.http_url}/v1/tables/default/keys/key", b"value", method="PUT")
        with pytest.raises(urllib.error.HTTPError, match="507") as refused:
            urllib.request.urlopen(request)
        with refused.value as response:
            problem = json.load(response)
        assert (problem["detail"][:9], problem["advice"][:11]) == ("disk full", "delete rows")


@pytest.mark.parametrize("removal", ["delete_range", "expiry", "FLUSHALL", "SET", "drop collection"])
def test_removal_frees_space_on_a_full_disk(small_disk: SmallDisk, removal: str) -> None:
    with (
        Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster,
        cluster.client(timeout_s=60) as client,
        redis.Redis.from_url(cluster.redis_url) as cache,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
    ):
        client.create_table("big", "range", replicas=1)
        for number in range(120):
            if removal in ("delete_range", "expiry"):
                client.put(f"row{number}", VALUE, table="big", ttl_s=10 if removal == "expiry" else None)
            elif removal == "drop collection":
                mongo.shop.files.insert_one({"content": VALUE})
            else:
                cache.rpush(f"list{number % 4}", VALUE)
        for number in range(4 if removal == "SET" else 0):  # the pages of the lists stay
            cache.set(f"list{number}", "short")
        wait_until(lambda: fill_into_reserve(cluster, small_disk), "the node reports a full disk")
        if removal == "delete_range":
            client.delete_range(prefix="row", table="big")
        elif removal == "FLUSHALL":
            cache.flushall()
        elif removal == "drop collection":
            mongo.shop.files.drop()

        def is_space_free() -> bool:
            # A checkpoint can make room before any page is deleted. The sweeper would then wait for five minutes.
            if removal == "SET" and not shows_full(cluster, "node1") and rows_bytes(cluster, "node1") > 54 * MIB:
                fill_into_reserve(cluster, small_disk)
            return rows_bytes(cluster, "node1") < 18 * MIB

        wait_until(is_space_free, "the space is free", within_s=120)
        if removal != "expiry":  # the first rows may have expired before the disk was filled
            wait_until(lambda: bool(client.put("key", "value")), "writes resume")
