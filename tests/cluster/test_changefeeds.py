"""Appends in order, and changefeeds, with real processes."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import pytest

import zkv
from zkv.core.client.changefeeds.changefeed import Change
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
TABLE = "shop"


@pytest.fixture
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table(TABLE, "range", delimiter="/")
        yield client
        client.drop_table(TABLE)


def test_appended_values_are_read_in_order(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def append() -> bytes:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            return await own.append("log/", "two", table=TABLE)

    keys = [client.append("log/", "one", table=TABLE), asyncio.run(append())]
    with client.pipeline() as pipeline:
        keys.append(pipeline.append("log/", "three", table=TABLE).result())
    assert list(client.scan(prefix="log/", table=TABLE)) == list(zip(keys, (b"one", b"two", b"three"), strict=True))


def test_append_without_the_delimiter_is_refused(client: zkv.Client) -> None:
    with pytest.raises(zkv.InvalidRequest, match="does not contain the delimiter"):
        client.append("log", "one", table=TABLE)
    with pytest.raises(zkv.InvalidRequest, match="a range table with a delimiter"):
        client.append("log/", "one")


def take(changes: Iterator[Change], count: int) -> list[tuple[bytes, bytes | None, int]]:
    return [(change.key, change.value, change.version) for change in islice(changes, count)]


def test_changefeed_returns_each_change_once(client: zkv.Client) -> None:
    client.put("orders/0", "before", table=TABLE)
    changes = client.watch("orders/", table=TABLE)
    first = client.put("orders/1", "new", table=TABLE)
    client.put("other", "x", table=TABLE)
    client.delete("orders/1", table=TABLE)
    client.transact(lambda txn: txn.put("orders/2", "paid", table=TABLE))
    assert take(changes, 3) == [
        (b"orders/1", b"new", first),
        (b"orders/1", None, first + 2),
        (b"orders/2", b"paid", first + 3),
    ]


def test_changefeed_continues_at_its_cursor(client: zkv.Client) -> None:
    changes = client.watch(table=TABLE, timeout_s=1)
    client.mput({f"k{number}": "v" for number in range(5)}, table=TABLE)
    (_, second) = islice(changes, 2)
    again = client.watch(table=TABLE, after=second.cursor, timeout_s=1)
    assert [change.key for change in again] == [b"k2", b"k3", b"k4"]
    assert list(client.watch(table=TABLE, after=again.cursor, timeout_s=0.2)) == []


def test_changefeed_of_a_hash_table_covers_all_shards(client: zkv.Client) -> None:
    changes = client.watch("feed/")
    keys = {f"feed/{number}".encode(): b"" for number in range(40)}
    client.mput(keys)
    assert {key for key, _, _ in take(changes, 40)} == keys.keys()


def test_cursor_of_a_dropped_table_is_refused(client: zkv.Client) -> None:
    cursor = client.watch(table=TABLE).cursor
    client.drop_table(TABLE)
    client.create_table(TABLE, "range")
    with pytest.raises(zkv.HistoryGone):
        next(client.watch(table=TABLE, after=cursor))
    with pytest.raises(zkv.InvalidRequest):
        client.watch(table=TABLE, after="no cursor")
    with pytest.raises(zkv.NoSuchTable):
        client.watch(table="missing")


def test_asyncio_changefeed_survives_cancellation(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> list[bytes]:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            changes = own.watch(table=TABLE)
            await changes.begin()
            with suppress(TimeoutError):
                await asyncio.wait_for(anext(changes), 0.2)
            await own.mput({"a": "1", "b": "2"}, table=TABLE)
            return [(await anext(changes)).key, (await anext(changes)).key]

    assert asyncio.run(main()) == [b"a", b"b"]


@pytest.mark.parametrize("rounds", [4, pytest.param(28, marks=pytest.mark.release)])  # three changes in four rounds
def test_changefeed_survives_splits_merges_and_failovers(client: zkv.Client, zkv_cluster: Cluster, rounds: int) -> None:
    """Each acknowledged write is returned once, and the writes of a key in their order."""
    changes = client.watch(table=TABLE)
    expected: dict[bytes, list[int]] = {}
    seen: dict[bytes, list[int]] = {}
    for round_number in range(rounds):
        for number in range(30):
            key = b"k%02d" % (number % 10)
            expected.setdefault(key, []).append(client.put(key, b"%d" % round_number, table=TABLE))
        if round_number % 4 == 0:
            client.split_table(TABLE, "k05")
        elif round_number % 4 == 1:
            leader = zkv_cluster.leader_of("k00", table=TABLE)
            zkv_cluster.kill(leader)
        elif round_number % 4 == 2:
            zkv_cluster.start(leader)
            zkv_cluster.wait_until_whole()
            client.merge_shards(TABLE, "k05")
        for change in islice(changes, 15):
            seen.setdefault(change.key, []).append(change.version)
    changes = client.watch(table=TABLE, after=changes.cursor)
    for change in islice(changes, 15 * rounds):
        seen.setdefault(change.key, []).append(change.version)
    assert seen == expected


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_watch_command_prints_changes(client: zkv.Client, zkv_cluster: Cluster, options: tuple[str, ...]) -> None:
    cursor = client.watch(table=TABLE).cursor
    version = client.put("user:1", "Ada", table=TABLE)
    client.delete("user:1", table=TABLE)
    words = ("watch", "user:", "--after", cursor, "--count", "2", "--table", TABLE, "--address", zkv_cluster.address)
    command = [sys.executable, "-m", "zkv", *words, *options]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    if not options:
        assert output == "put\tuser:1\tAda\ndelete\tuser:1\n"
        return
    lines = [json.loads(line) for line in output.splitlines()]
    assert [(line["key"], line["value"], line["version"]) for line in lines] == [
        ("user:1", "Ada", version),
        ("user:1", None, version + 1),
    ]
    assert list(client.watch(table=TABLE, after=lines[1]["cursor"], timeout_s=0.2)) == []


def test_ctrl_c_ends_the_watch_command(client: zkv.Client, zkv_cluster: Cluster) -> None:
    command = [sys.executable, "-m", "zkv", "watch", "--table", TABLE, "--address", zkv_cluster.address]
    # A test run in the background can have SIGINT ignored, which child processes inherit.
    with subprocess.Popen(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        printed = threading.Thread(target=process.stdout.readline)
        printed.start()
        while printed.is_alive():  # the first rows may precede the changefeed
            client.put("k", "v", table=TABLE)
        process.send_signal(signal.SIGINT)
        assert "Traceback" not in process.stderr.read()


def test_feed_has_no_part_of_an_acknowledged_transaction(zkv_cluster: Cluster) -> None:
    keys = [f"key{number}" for number in range(12)]

    async def first_keys() -> list[bytes]:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            async with own.transaction() as txn:
                for key in keys:
                    txn.put(key, "", table="spread")
            awaited = own.watch(table="spread")
            await awaited.begin()
            unawaited = own.watch(table="spread")
            await own.put("later", "", table="spread")
            return [(await anext(feed)).key for feed in (unawaited, awaited)]

    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table("spread", shards=4)
        for _ in range(10):
            with client.transaction() as txn:
                for key in keys:
                    txn.put(key, "", table="spread")
            feed = client.watch(table="spread")
            client.put("later", "", table="spread")
            assert next(feed).key == b"later"
            assert asyncio.run(first_keys()) == [b"later"] * 2
        client.drop_table("spread")
