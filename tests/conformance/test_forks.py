"""A client that was made before a fork: it works in the child, and what the parent had begun stays the parent's."""

import asyncio
import gc
import multiprocessing
import os
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

import zkv
from tests.client.fake_server import FakeServer
from tests.conformance.forks import run_in_child
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.client import guards
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster

SITE = """
import os
import flask
import zkv

client = zkv.connect()
client.increment("visits", 0)
visits = client.documents("site").visits
app = flask.Flask(__name__)

@app.get("/")
def visit():
    count = client.increment("visits")
    visits.insert_one({"_id": count})
    return f"{os.getpid()} {count}"
"""
EXITS = """
import os, sys, zkv

with zkv.connect() as client, client.lock("exits") as lock, client.lease() as lease:
    lease.put("leased", "v")
    client.queue("exits").put(1)
    with (
        client.queue("exits").claim(timeout_s=30),
        client.snapshot() as view,
        client.transaction() as txn,
        client.open("exits/file", "wb", timeout_s=30) as file,
        client.pipeline() as pipeline,
    ):
        txn.put("exits/row", txn.get("leased"))
        file.write(bytes(3 << 20))
        pipeline.put("exits/piped", "v")
        for uses in (False, True):
            if not os.fork():
                sys.exit(client.increment("exits/count") - 1 if uses else 0)
            assert os.wait()[1] == 0
        assert list(view.scan()) and client.queue("exits").counts().claimed == 1
    assert (len(client.get("exits/file")), client.get("exits/row")) == (3 << 20, b"v")
    print(lock.owned(), client.get("leased"), client.increment("exits/count"))
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client() as client:
        yield client


def environment(cluster: Cluster) -> dict[str, str]:
    return {**os.environ, "ZKV_ADDRESS": cluster.address, "ZKV_KEYS": str(cluster.keys)}


def test_each_increment_of_parent_and_children_counts_once(cluster: Cluster, tmp_path: Path) -> None:
    keys = Path(shutil.copy(str(cluster.keys), tmp_path))
    with zkv.connect(cluster.address, keys=keys) as client:
        keys.unlink()  # a worker often cannot read the file
        users = client.documents("forks").users
        users.insert_one({"_id": 1, "count": client.increment("count")})

        def count() -> None:
            with ThreadPoolExecutor(4) as threads:
                list(threads.map(client.increment, ["count"] * 20))
            users.update_one({"_id": 1}, {"$inc": {"count": 20}})

        def count_with_a_child() -> None:
            count()
            assert run_in_child(count) == 0
            client.close()

        children = [multiprocessing.get_context("fork").Process(target=count_with_a_child) for _ in range(2)]
        for child in children:
            child.start()
        count()
        for child in children:
            child.join(30)
        assert [child.exitcode for child in children] == [0, 0]
        assert (client.get("count"), users.find_one()) == (b"101", {"_id": 1, "count": 101})


def test_request_in_flight_is_not_sent_by_the_child() -> None:
    with FakeServer() as server, zkv.connect(server.coordinator) as client:
        parent = client._io._sockets.router.sessions.current.client
        server.fault = lambda address, group: REQUEST_LOST if getattr(group, "client", b"") == parent else None
        pending = client.ask(zkv.requests.increment("n", 100), timeout_s=60)

        def use() -> None:
            assert client.increment("n") == 1
            with pytest.raises(zkv.Forked):
                pending.result()

        assert run_in_child(use) == 0
        server.fault = lambda address, group: None
        assert pending.result() == 101


def test_objects_of_the_parent_fail_in_the_child(client: zkv.Client) -> None:
    client.create_table("rows", "range")
    users, feed = client.documents("inherited").users, client.watch(table="rows")
    users.insert_one({})
    client.mput(dict.fromkeys("abc", "v"), table="rows")
    next(feed)
    rows, cursor, pipeline = client.scan(table="rows", page_size=1), users.find(), client.pipeline()
    with client.lock("job") as lock, client.lease() as lease, client.snapshot("rows") as view:
        lease.put("alive", "v")
        txn = client.transaction()
        txn.increment("committed")

        def use() -> None:
            assert client.get("alive") == b"v"
            for call in (
                *(lock.release, lock.extend, lease.renew, lease.revoke, txn.commit, cursor.to_list),
                *(lambda: next(feed), lambda: list(rows), lambda: list(view.scan("rows")), lambda: pipeline.get("k")),
                *(lambda: lock.__exit__(None, None, None), lambda: lease.__exit__(None, None, None)),
            ):
                with pytest.raises(zkv.Forked):
                    call()
            view.__exit__(None, None, None)
            gc.collect()

        held, is_done = threading.Event(), threading.Event()

        def hold_internal_locks() -> None:
            with lock._mutex, lease._mutex, guards.current_process().connecting:
                held.set()
                is_done.wait(30)

        with ThreadPoolExecutor(1) as thread:
            thread.submit(hold_internal_locks)
            assert held.wait(30)
            try:
                assert run_in_child(use) == 0
            finally:
                is_done.set()
        txn.commit()
        assert (lock.owned(), client.get("alive"), client.get("committed")) == (True, b"v", b"1")
        assert len(list(view.scan("rows"))) == 3


def test_child_that_exits_inside_blocks_releases_nothing(cluster: Cluster) -> None:
    command = [sys.executable, "-W", "ignore:This process:DeprecationWarning", "-c", EXITS]  # 3.12 warns of each fork
    ended = subprocess.run(command, env=environment(cluster), capture_output=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"True b'v' 2\n", b"")


def test_child_does_not_stop_a_test_cluster(cluster: Cluster) -> None:
    assert run_in_child(cluster.stop) == 0
    assert (cluster.data.exists(), cluster.running()) == (True, cluster.names)


def test_closed_client_stays_closed_in_the_child(client: zkv.Client) -> None:
    def use() -> None:
        with pytest.raises(zkv.InvalidRequest, match="closed"):
            client.get("k")

    client.close()
    assert run_in_child(use) == 0


def test_asyncio_client_works_in_a_new_event_loop_of_the_child(cluster: Cluster) -> None:
    async def parent() -> None:
        async with await zkv.connect_async(cluster.address, keys=cluster.keys) as client, client.lock("aio") as lock:

            async def child() -> None:
                assert await client.increment("aio/count") == 2
                with pytest.raises(zkv.Forked):
                    await lock.release()
                await client.close()

            def use() -> None:
                with pytest.raises(zkv.Forked, match="event loop"):
                    client.ask(zkv.requests.get("k"))
                asyncio.run(child())

            await client.increment("aio/count")
            assert run_in_child(use) == 0
            assert (await client.increment("aio/count"), await lock.owned()) == (3, True)

    asyncio.run(parent())


@pytest.mark.release
def test_site_under_gunicorn_with_preload(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    (tmp_path / "visits.py").write_text(SITE)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, opener = f"http://127.0.0.1:{listener.getsockname()[1]}/", build_opener(ProxyHandler({}))
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=4", f"--bind=fd://{listener.fileno()}"]
        variables = {**environment(cluster), "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
        site = subprocess.Popen([*command, "visits:app"], cwd=tmp_path, env=variables, pass_fds=[listener.fileno()])

    def visit(number: int) -> list[int]:
        with opener.open(url, timeout=60) as response:
            return [int(word) for word in response.read().split()]

    try:
        with ThreadPoolExecutor(8) as visitors:
            workers, counts = zip(*visitors.map(visit, range(2_000)), strict=True)
    finally:
        site.terminate()
        status = site.wait(60)
    assert (status, len(set(workers)), sorted(counts)) == (0, 4, list(range(1, 2_001)))
    assert client.documents("site").visits.count_documents({}) == 2_000
