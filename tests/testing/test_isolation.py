"""Tests with zkv's fixtures leave the cluster of ZKV_ADDRESS alone, in a run of pytest like that of a user."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from zkv.testing.single_node import SingleNode

pytestmark = pytest.mark.cluster

CONFTEST = """
import asyncio, os, threading
import pytest, zkv

REAL = os.environ["ZKV_ADDRESS"]
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()

def wait(coroutine):
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result(60)

options = {"timeout_s": 30, "cache": 1 << 20}
early, async_early = zkv.connect(**options), wait(zkv.connect_async(**options))
blocking = [early, zkv.LazyClient(**options), zkv.App("a", **options).client, async_early.app("a").blocking.client]
awaited = [async_early, zkv.AsyncLazyClient(**options), early.app("a").aio.client]
fixed, fixed_app = zkv.LazyClient(REAL, **options), zkv.connect(REAL, **options).app("a")

def read(key):
    return {client.get(key) for client in blocking} | {wait(client.get(key)) for client in awaited}

def write(key):
    for client in blocking:
        client.put(key, "test")
    for client in awaited:
        wait(client.put(key, "test"))

assert read("real") == {fixed.get("real")} == {b"1"} and fixed_app.queue("q").counts().ready == 0

def writing(scope):
    @pytest.fixture(scope=scope, autouse=scope != "function")
    def fixture():
        write(f"before {scope}")
        yield
        write(f"after {scope}")
    return fixture

of_session, of_module, of_function = map(writing, ["session", "module", "function"])
"""
TESTS = """
import os, subprocess, sys
import pytest, zkv
from conftest import REAL, fixed, fixed_app, read, write

def test_first_without_fixtures():
    assert read("real") == {b"1"}

def test_earlier_fixture(of_function, zkv_client):
    assert read("real") == {None}
    assert zkv_client.get("before function") == b"test"

def test_between():
    assert read("real") == {b"1"}

def test_literal_name(of_function, request):
    assert request.getfixturevalue("zkv_client").get("before function") == b"test"

@pytest.fixture
def backend(zkv_shared_cluster):
    return zkv_shared_cluster

@pytest.fixture(scope="session")
def late():
    yield
    write("late")

@pytest.mark.parametrize("name", ["backend"])
def test_name_in_parameter(of_function, request, name):
    assert request.getfixturevalue(name).address == os.environ["ZKV_ADDRESS"]

def test_computed_name(request):
    request.addfinalizer(lambda: write("finalizer"))
    request.getfixturevalue("_".join(["zkv", "client"]))
    request.getfixturevalue("LATE".lower())

@pytest.mark.zkv_allow(REAL)
def test_allowed(zkv_client):
    assert (fixed.get("real"), read("real"), fixed_app.queue("q").counts().ready) == (b"1", {None}, 0)

def test_refused(zkv_client, monkeypatch):
    monkeypatch.setenv("ZKV_ADDRESS", REAL)
    for call in (lambda: fixed.get("real"), fixed_app.queue("q").counts, zkv.connect):
        with pytest.raises(zkv.InvalidRequest, match="zkv_allow"):
            call()

def test_child(zkv_client):
    code = f"import zkv; zkv.LazyClient(timeout_s=30).put('child', '1'); zkv.LazyClient({REAL!r}).put('child', '1')"
    assert "zkv_allow" in subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stderr
    assert zkv_client.get("child") == b"1"

def test_module_cluster(of_function, zkv_cluster):
    assert zkv.LazyClient(zkv_cluster.address, timeout_s=30).get("before function") == b"test"

@pytest.mark.parametrize("kind", ["cluster", "shared_cluster"])
def test_computed_name_of_a_running_cluster(request, kind):
    cluster = request.getfixturevalue(f"zkv_{kind}")
    write("computed")
    assert os.environ["ZKV_ADDRESS"] == cluster.address

class TestSeeded:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def seed(cls, zkv_shared_cluster):
        write("seed")

    def test_only_the_client_empties(self, of_function, zkv_shared_cluster):
        assert read("seed") == {b"test"}

class TestOwnSetting:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def setting(cls):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("ZKV_ADDRESS", f"zkv://{REAL}")
            yield

    def test_isolated(self, zkv_shared_cluster):
        assert os.environ["ZKV_ADDRESS"] == zkv_shared_cluster.address

    def test_other(self):
        assert os.environ["ZKV_ADDRESS"] == f"zkv://{REAL}"

class TestOwnCluster:
    @pytest.fixture(scope="class")
    @classmethod
    def own(cls):
        from zkv.testing.single_node import SingleNode
        with SingleNode() as cluster, pytest.MonkeyPatch.context() as patch:
            patch.setenv("ZKV_ADDRESS", cluster.address.replace("127.0.0.1", "zkv://localhost"))
            yield cluster

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def seed(cls, own):
        write("own")
        yield
        assert read("own") == {b"test"}

    def test_client_replaces_it(self, zkv_client):
        assert read("own") == {None}

    def test_second_cluster_does_not(self, zkv_shared_cluster, own):
        with own.client(timeout_s=30) as client:
            assert read("own") == {client.get("own")} == {b"test"}

def test_after_own_cluster(zkv_shared_cluster):
    assert os.environ["ZKV_ADDRESS"] == zkv_shared_cluster.address

class TestOwnFixture:
    @pytest.fixture
    def zkv_client(self):
        return fixed

    def test_last_without_fixtures(self, zkv_client):
        assert os.environ["ZKV_ADDRESS"] == REAL
        assert read("real") == {zkv_client.get("real")} == {b"1"}
"""
POOLED = """
import zkv

early, notes = zkv.connect(timeout_s=30, cache=1 << 20), zkv.App("a", timeout_s=30).collection("notes")

def read():
    return early.get("real"), notes.count_documents({})

def write():
    early.put("child", "1")
    notes.insert_one({})
"""
POOLS = """
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from multiprocessing import get_context
import pytest
from pooled import read, write

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
methods = ["fork", "spawn", "forkserver"]
kinds = [ThreadPoolExecutor, *[partial(ProcessPoolExecutor, mp_context=get_context(one)) for one in methods]]
earlier, of_test = [kind(1) for kind in kinds], [kind(1) for kind in kinds[1:]]

def results(pools, function):
    return {future.result() for future in [pool.submit(function) for pool in pools]}

def test_without_fixtures():
    assert results(earlier, read) == {(b"1", 0)}

@pytest.mark.parametrize("again", [False, True])
def test_new_and_earlier_pools(zkv_client, again):
    results(earlier + of_test, write)
    assert zkv_client.documents("a").notes.count_documents({}) == len(earlier + of_test)

def test_only_the_earlier_pools_return():
    assert results(earlier, read) == {(b"1", 0)}
    assert results(of_test, read) == {(None, len(earlier + of_test))}
"""
INTERRUPTED = """
def test_interrupted(of_function, zkv_client):
    raise KeyboardInterrupt
"""
FAILED_START = """
import pytest, zkv
from zkv.testing.single_node import SingleNode

def fail(self):
    raise zkv.StartError("no room")

SingleNode.__init__ = fail

@pytest.fixture(scope="class")
def wide(): ...

class TestMixed:
    def test_first(self, wide): ...
    def test_second(self, wide, zkv_client): ...

class TestPlain:
    def test_third(self, wide): ...
"""


@pytest.fixture(scope="module")
def real() -> Iterator[SingleNode]:
    with SingleNode() as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("tests", "options", "status"),
    [
        pytest.param(TESTS, [], 0, id="one process"),
        pytest.param(TESTS, ["-n2"], 0, id="xdist", marks=pytest.mark.release),
        pytest.param(INTERRUPTED, [], 2, id="interrupted", marks=pytest.mark.release),
    ],
)
def test_real_cluster_is_unchanged(
    real: SingleNode, tmp_path: Path, tests: str, options: list[str], status: int
) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_application.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", "--tb=short", *options]
    with real.client(timeout_s=30) as client:
        client.put("real", "1")
        ended = subprocess.run(command, cwd=tmp_path, env=os.environ | {"ZKV_ADDRESS": real.address}, check=False)
        assert (list(client.scan()), ended.returncode) == ([(b"real", b"1")], status)


@pytest.mark.slow
def test_pools_use_the_cluster_of_the_running_test(real: SingleNode, tmp_path: Path) -> None:
    (tmp_path / "pooled.py").write_text(POOLED)
    (tmp_path / "test_application.py").write_text(POOLS)
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short"]
    with real.client(timeout_s=30) as client:
        client.put("real", "1")
        ended = subprocess.run(command, cwd=tmp_path, env=os.environ | {"ZKV_ADDRESS": real.address}, check=False)
        assert (list(client.scan()), ended.returncode) == ([(b"real", b"1")], 0)


def test_failed_start_fails_only_the_tests_that_depend_on_it(tmp_path: Path) -> None:
    (tmp_path / "test_application.py").write_text(FAILED_START)
    ended = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "1 passed, 2 errors" in ended.stdout


def test_plugin_needs_no_new_pytest_and_imports_no_client() -> None:
    code = """
import inspect, sys, pytest
del pytest.StashKey, pytest.Config  # as in pytest 6
from zkv.testing.fixtures import ClusterHooks
inspect.getmembers(ClusterHooks())  # as pytest 7 does in its search for fixtures
assert "zmq" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", code], check=True)
