"""A cluster of the last release is upgraded process by process, and serves all the while."""

import subprocess
import sys
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkv
from tests.shared_data import SHARED
from zkv.client.transaction import Transaction
from zkv.testing import Cluster

WHEEL = SHARED / "released/zkv-0.1.0-py3-none-any.whl"
RUN_RELEASE = "import sys; sys.path.insert(0, sys.argv.pop(1)); from zkv.__main__ import main; main()"

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.release,
    pytest.mark.skipif(not WHEEL.exists(), reason="needs the package of the last release"),
    pytest.mark.skipif(sys.version_info >= (3, 14), reason="the last release needs an older Python"),
]


class ReleasedCluster(Cluster):
    """A cluster whose processes in `old` run the last release from the directory `code`."""

    def __init__(self, code: Path) -> None:
        self.code = code
        self.old = {"coordinator", "node1", "node2", "node3"}
        super().__init__(nodes=3)

    def command(self, name: str) -> list[str]:
        """The command line of the process."""
        python, _, _, *arguments = super().command(name)
        if name not in self.old:
            return [python, "-m", "zkv", *arguments]
        return self.released(*[one for one in arguments if one != "--new-cluster"])

    def released(self, *arguments: str) -> list[str]:
        """A command of the last release."""
        return [sys.executable, "-c", RUN_RELEASE, str(self.code), *arguments]

    def upgrade(self, name: str) -> None:
        """Restart the process with the present version."""
        assert self.terminate(name) == 0
        self.old.remove(name)
        self.start(name)
        self.wait_until_whole(lag_max=10_000)


class Load:
    """Increments counters until `stop`. Each call must succeed."""

    def __init__(self, client: zkv.Client) -> None:
        self.done = 0
        self.errors: list[Exception] = []
        self._client = client
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        """Wait for the last call."""
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stopped.wait(0.005) and not self.errors:
            try:
                self._client.increment(f"counter{self.done % 20}")
                self.done += 1
            except zkv.ZkvError as error:
                self.errors.append(error)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ReleasedCluster]:
    zipfile.ZipFile(WHEEL).extractall(tmp_path / "code")
    with ReleasedCluster(tmp_path / "code") as cluster:
        yield cluster


def transfer(txn: Transaction) -> None:
    txn.increment("ada", -1)
    txn.increment("grace", 1)


def test_cluster_serves_while_it_is_upgraded(cluster: ReleasedCluster) -> None:
    """New features work as soon as the last member of a shard knows them, and have no effect before."""
    with cluster.client(timeout_s=30) as client:
        load = Load(client)
        try:
            for name in ("node1", "coordinator", "node2", "node3"):
                with pytest.raises((zkv.Unavailable, zkv.Timeout)) as refused:
                    client.transact(transfer, timeout_s=0.5)
                assert refused.value.effect == "none"
                cluster.upgrade(name)
            client.transact(transfer)
        finally:
            load.stop()
        assert load.errors == []
        assert (client.get("ada"), client.get("grace")) == (b"-1", b"1")
        assert sum(int(client.get(f"counter{number}") or 0) for number in range(20)) == load.done
    found = subprocess.run(
        cluster.released("get", "grace", "--address", cluster.address), capture_output=True, text=True, check=False
    )
    assert (found.returncode, found.stdout) == (0, "1\n"), "a client of the last release works with the new cluster"
