"""A cluster whose processes run an earlier release, and a load that runs during its upgrade."""

import fcntl
import io
import shutil
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pymongo
import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster
from zkv.testing.cluster import coordinator_names

# The tests run the code of these releases.
RELEASES = {"0.5.0": "14ad43c0", "0.6.0": "ac9e15df", "0.7.0": "8f9f7bff", "0.8.0": "5b7480b1", "0.9.0": "090f6fba"}
LAST_VERSION = "0.9.0"
LAST_RELEASE = RELEASES[LAST_VERSION]
LAST_FORMAT = 10  # of its data directories, which keep that format until the upgrade is finished
ROOT = Path(__file__).parents[2]
COMPILED_RELEASES = ROOT / "build" / "releases"
RUN_RELEASE = "import sys; sys.path.insert(0, sys.argv.pop(1)); from zkv.__main__ import main; main()"
GATEWAYS = ("gateway1", "gateway2")


def extract_files(commit: str, directory: Path, *paths: str) -> None:
    """Write these paths of a commit into the directory. Skips the test without the git history."""
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode and (not (ROOT / ".git").exists() or (ROOT / ".git/shallow").exists()):
        pytest.skip("needs the git history")
    assert archive.returncode == 0, archive.stderr
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(directory, filter="data")


def extract_release(commit: str, directory: Path) -> Path:
    """Write the package of a commit into the directory, and return that. The caller may change its copy."""
    if commit in RELEASES.values():
        # The copy keeps the times of the files, so their bytecode stays valid.
        shutil.copytree(_compiled_release(commit), directory, dirs_exist_ok=True)
    else:
        extract_files(commit, directory, "zkv")
    return directory


def _compiled_release(commit: str) -> Path:
    """Return a directory with the release and its bytecode. The first process that asks makes it, and others wait."""
    target = COMPILED_RELEASES / f"{commit}-{sys.implementation.cache_tag}"
    target.parent.mkdir(parents=True, exist_ok=True)
    with target.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            partial = target.with_suffix(".partial")
            shutil.rmtree(partial, ignore_errors=True)  # an interrupted run has left it
            extract_files(commit, partial, "zkv")
            if commit == RELEASES["0.5.0"]:  # it requires an older typer
                install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", str(partial)]
                subprocess.run([*install, "typer>=0.28,<0.29"], check=True)
            subprocess.run([sys.executable, "-m", "compileall", "-q", partial], check=True)
            partial.rename(target)
    return target


class ReleasedCluster(Cluster):
    """A cluster whose processes in `old` run the release in the directory `code`."""

    def __init__(self, code: Path, gateways: int = len(GATEWAYS), coordinators: int = 1) -> None:
        self.code = code
        self.old = {*coordinator_names(coordinators), "node1", "node2", "node3", *GATEWAYS}
        super().__init__(nodes=3, gateways=gateways, coordinators=coordinators)

    def command(self, name: str) -> list[str]:
        """The command line of the process."""
        python, _, _, *arguments = super().command(name)
        if name in GATEWAYS:
            arguments += ["--timeout", "30"]  # each call must succeed, also on a busy machine
        return self.released(*arguments) if name in self.old else [python, "-m", "zkv", *arguments]

    def released(self, *arguments: str) -> list[str]:
        """A command of the release."""
        return [sys.executable, "-c", RUN_RELEASE, str(self.code), *arguments]

    def start_upgraded(self, *names: str) -> None:
        """Start stopped processes with the present version."""
        self.old.difference_update(names)
        self.start(*names)

    def upgrade(self, name: str) -> None:
        """Restart the process with the present version."""
        assert self.terminate(name) == 0
        self.start_upgraded(name)
        self.wait_until_whole(lag_max=10_000)


class Load:
    """Repeats a call until `stop`. Each call must succeed."""

    def __init__(self, call: Callable[[], object], pause_s: float = 0.02) -> None:
        self.done = 0
        self._pause_s = pause_s
        self.errors: list[Exception] = []
        self._call = call
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        """Wait for the last call."""
        self._stopped.set()
        self._thread.join()

    def wait_for_progress(self, calls: int = 5) -> None:
        """Return after some more calls, unless the load is stopped."""
        wanted = self.done + calls
        wait_until(lambda: self.done >= wanted or not self._thread.is_alive(), "the load continues")
        if self.errors:
            raise self.errors[0]

    def _run(self) -> None:
        while not self._stopped.wait(self._pause_s) and not self.errors:
            try:
                self._call()
                self.done += 1
            except (AssertionError, zkv.ZkvError, redis.RedisError, pymongo.errors.PyMongoError) as error:
                self.errors.append(error)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ReleasedCluster]:
    with ReleasedCluster(extract_release(LAST_RELEASE, tmp_path)) as cluster:
        yield cluster
