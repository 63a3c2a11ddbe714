"""Fixtures of all tests. The fixture `zkv_cluster`, a cluster of real processes, is in `zkv.testing.fixtures`."""

import gc
import logging
import re
import sys
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
import zmq
from hypothesis import HealthCheck, settings

from tests.forks.plugin import Forks
from tests.small_disk import SmallDisk
from zkv.core.client import retry_policy
from zkv.lab.bench.peers.zkv_builds import is_compiled
from zkv.net import sockets
from zkv.net.keys import PROCESS_KEYS
from zkv.server.process_tuning import tune_gc

# No deadline for a single example: a busy machine is slow, and the suite has its own timeout.
settings.register_profile(
    "suite", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True
)
settings.load_profile("suite")

_RELEASE_TEST_S_MAX = 900  # the usual limit is too close to the time that a long test takes on a busy machine


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-forks", action="store_true", help="start a real interpreter for each process of a cluster")
    parser.addoption("--copies", action="store_true", help="let copies of collections answer from the first query on")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.get_closest_marker("interpreted"):
            item.add_marker(pytest.mark.skipif(is_compiled(), reason="needs the interpreted build"))
        if item.get_closest_marker("release") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(_RELEASE_TEST_S_MAX))


def pytest_configure() -> None:
    tune_gc()


def pytest_sessionstart(session: pytest.Session) -> None:
    if sys.platform == "linux" and not session.config.option.no_forks:  # macOS does not support a fork without exec
        session.config.pluginmanager.register(Forks())
    if session.config.option.copies:
        from tests.forced_copies import ForcedCopies

        session.config.pluginmanager.register(ForcedCopies())


def pytest_collection_finish() -> None:
    tune_gc()  # otherwise each full collection visits all tests and their modules


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None]:
    return (yield from _skipped_if_compiled())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    return (yield from _skipped_if_compiled())


def _skipped_if_compiled() -> Generator[None]:
    """Skip a test that replaces a method of a compiled class or inherits from one: that needs the interpreted build."""
    try:
        return (yield)
    except (AttributeError, TypeError) as error:
        if is_compiled() and re.search("read-only|interpreted classes cannot inherit from compiled", str(error)):
            pytest.skip(f"needs the interpreted build: {error}")
        raise


@pytest.fixture
def long_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients wait a minute before they repeat a request, so a late reply changes no count of requests."""
    for name in ("ATTEMPT_MS", "ATTEMPT_MS_MAX"):
        monkeypatch.setattr(retry_policy, name, 60_000)


@pytest.fixture(scope="module", autouse=True)
def _no_garbage_of_other_files() -> None:
    """Free what earlier files have left: its finalizers would change a count of calls, threads or memory."""
    gc.collect()
    gc.freeze()  # otherwise this visits the same modules and caches again for each file


@pytest.fixture(scope="module", autouse=True)
def _no_keys_for_other_files() -> Iterator[None]:
    """Forget the keys and the user that a command inside a test has made the defaults of this process."""
    yield
    PROCESS_KEYS.clear()


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """The log without lines of earlier tests: asyncio logs an abandoned task only when the collector frees it."""
    gc.collect()
    return caplog


@pytest.fixture(autouse=True)
def _level_of_the_log() -> Iterator[None]:
    """Restore the level of the log: a command that runs inside a test would change what later tests capture."""
    level = logging.root.level
    yield
    if logging.root.level != level:
        logging.root.setLevel(level)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[SmallDisk]:
    """A disk of 400 MiB that a test can fill. Needs root on Linux."""
    disk = SmallDisk(tmp_path / "disk", mebibytes=400)
    yield disk
    disk.unmount()


@pytest.fixture
def context() -> Iterator[zmq.Context[zmq.Socket[bytes]]]:
    """A ZeroMQ context that closes its sockets at the end of the test."""
    zmq_context = sockets.context()
    yield zmq_context
    zmq_context.destroy(linger=0)
