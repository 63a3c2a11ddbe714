"""A cluster whose processes run an earlier release, and a load that runs during its upgrade.

The code of that release comes from the git history. The first test that needs it unpacks and compiles it in
`build/releases/`, and each test gets a copy of its own.
"""

import fcntl
import io
import json
import shutil
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable
from pathlib import Path

import pymongo
import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster
from zkv.testing.cluster import coordinator_names

LAST_VERSION, LAST_RELEASE = "0.9.0", "090f6fba"
REFUSED_RELEASE = "5b7480b1"  # the one before it
LAST_FORMAT = 10  # of its data directories, which keep that format until the upgrade is finished
OTHER_REQUIREMENTS = ("PyStemmer>=3.1,<3.2",)  # of the last release, where today's code requires another version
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
    if commit == LAST_RELEASE:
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
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", str(partial)]
            subprocess.run([*install, *OTHER_REQUIREMENTS], check=True)
            subprocess.run([sys.executable, "-m", "compileall", "-q", partial], check=True)
            partial.rename(target)
    return target


def formats(cluster: Cluster, *names: str) -> set[int]:
    """Return the formats of the data directories of these processes, or of all."""
    files = [cluster.folder_of(name) / "identity.json" for name in names or cluster.names]
    return {json.loads(file.read_text())["format"] for file in files}


class ReleasedCluster(Cluster):
    """A cluster whose processes in `old` run the release in the directory `code`."""

    def __init__(
        self, code: Path, gateways: int = len(GATEWAYS), coordinators: int = 1, nodes: int = 3, data: Path | None = None
    ) -> None:
        self.code = code
        self.old = {*coordinator_names(coordinators), *(f"node{number}" for number in range(1, nodes + 1)), *GATEWAYS}
        super().__init__(nodes, data, gateways=gateways, coordinators=coordinators)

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

    def take_back(self, name: str) -> None:
        """Restart the process with the release."""
        assert self.terminate(name) == 0
        self.old.add(name)
        self.start(name)
        self.wait_until_whole(lag_max=10_000)

    def wait_until_recorded(self, protocol: int) -> None:
        """Wait until the coordinators have recorded that all servers speak this protocol."""
        with self.client() as client:
            wait_until(
                lambda: any(one and one.get("cluster_protocol") == protocol for one in client.status().values()),
                "the protocol is recorded",
            )

    def refusal_of_old(self, name: str) -> str:
        """Start a stopped process with the release, which must fail. Return its output."""
        self.old.add(name)
        ended = subprocess.run(self.command(name), capture_output=True, text=True, timeout=60, check=False)
        self.old.remove(name)
        assert ended.returncode
        return ended.stderr


class Load:
    """Repeats a call until `stop`. Each call must succeed. No call runs while another thread holds `pause`."""

    def __init__(self, call: Callable[[], object], pause_s: float = 0.02) -> None:
        self.done = 0
        self.pause = threading.Lock()
        self._pause_s = pause_s
        self.errors: list[Exception] = []
        self._call = call
        self._is_stopped = False
        self._hurried = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        """Wait for the last call."""
        self._is_stopped = True
        self.hurry()
        self._thread.join()

    def hurry(self) -> None:
        """Let the next call begin without the wait before it."""
        self._hurried.set()

    def wait_for_progress(self, calls: int = 5) -> None:
        """Return after some more calls, unless the load is stopped."""
        wanted = self.done + calls
        wait_until(lambda: self.done >= wanted or not self._thread.is_alive(), "the load continues")
        if self.errors:
            raise self.errors[0]

    def _run(self) -> None:
        while not self.errors:
            if self._hurried.wait(self._pause_s):
                self._hurried.clear()
            if self._is_stopped:
                return
            try:
                with self.pause:
                    self._call()
                self.done += 1
            except (AssertionError, zkv.ZkvError, redis.RedisError, pymongo.errors.PyMongoError) as error:
                self.errors.append(error)
