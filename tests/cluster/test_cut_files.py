"""One file of a node or coordinator is shortened or deleted while another process lags, and nothing is lost (rule 4).

ZKV_CUTS selects the trials, as in `1-100`. They take the files of a process with each engine in turn.
"""

import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

import zkv
from tests.cluster.users import command
from tests.cluster.waits import wait_until
from zkv.exit_codes import Exit
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

FIRST, LAST = map(int, os.environ.get("ZKV_CUTS", "2-3").split("-"))
TRIALS = range(FIRST, LAST + 1)
ROWS = {b"order:%d" % number: Random(number).randbytes(1_000) for number in range(330)}
NAMES = [f"kept{number}" for number in range(4)]  # of tables and of users
ELECTION_S = 4.0  # for so long, the damaged process and the lagging one may try to elect a leader
SQLITE = ["--engine", "sqlite"]
WITH_SMALL_FILES = """
import runpy, sys
from zkv import limits
limits.LOG_SEGMENT_BYTES = 32_000 if sys.argv[1] == "node" else 4_000
limits.LOG_CHECKPOINT_BYTES = 200_000
runpy.run_module("zkv", run_name="__main__")
"""


class SavedCluster(Cluster):
    """A cluster with small log segments, whose data directories each trial sets back to the same state."""

    def command(self, name: str) -> list[str]:
        python, _, _, *arguments = super().command(name)
        return [python, "-c", WITH_SMALL_FILES, *arguments]

    def kill_all(self) -> None:
        for name in [*self.running(), *self.died()]:
            self.kill(name)

    def save(self) -> None:
        self.kill_all()
        for name in self.names:
            self.folder_of(name).rename(self.data / f"{name}.saved")

    def set_back(self) -> None:
        self.kill_all()
        for name in self.names:
            shutil.rmtree(self.folder_of(name), ignore_errors=True)
            shutil.copytree(self.data / f"{name}.saved", self.folder_of(name))


def damage(directory: Path, number: int) -> str:
    """Cut or delete a file. The first numbers take the newest segment, and the later ones each entry in turn."""
    rng, newest = Random(f"{directory.name} {number}"), max(directory.glob("log/*.log"))
    paths = [newest, newest, *sorted(directory.rglob("*"))]
    passes, position = divmod(number, len(paths))
    path = paths[position]
    if path.is_dir():
        shutil.rmtree(path)
    elif (passes + position) % 2:
        path.unlink()
    else:
        os.truncate(path, rng.randint(0, len(path.read_bytes().rstrip(b"\0"))))
        return f"{path.relative_to(directory)} is cut to {path.stat().st_size} bytes"
    return f"{path.relative_to(directory)} is gone"


def run_trial(cluster: SavedCluster, trial: int, current: list[str], check: Callable[[zkv.Client], None]) -> None:
    """Damage one of the two `current` processes, and start the other one last. Replace a directory that is refused."""
    damaged, sound = current if trial % 2 else reversed(current)
    cluster.set_back()
    what = damage(cluster.folder_of(damaged), (trial - 1) // 2)
    status = cluster.start_to_end(damaged)
    sys.stdout.write(f"trial {trial}: {damaged}: {what}; exit status {status}\n")
    assert status in (None, Exit.STORAGE), cluster.log(damaged)
    if status is None:
        cluster.start(*set(cluster.names) - {damaged, sound})
        with suppress(zkv.Timeout, zkv.Unavailable), cluster.client(timeout_s=ELECTION_S) as client:
            check(client)
    cluster.start(*set(cluster.names) - {damaged, *cluster.running()})
    with cluster.client(timeout_s=60) as client:
        check(client)
        if status is not None:
            shutil.rmtree(cluster.folder_of(damaged))
            cluster.start(damaged)
        health = command(cluster, "health", "--wait", "60")
        assert health.returncode == 0, health.stdout + health.stderr
        check(client)
    assert not cluster.died()


@pytest.fixture(scope="module")
def nodes() -> Iterator[SavedCluster]:
    with SavedCluster(nodes=3, secure=True, options={"node2": SQLITE}) as cluster:
        cluster.wait_until_whole()
        for name in ("node1", "node2"):  # a clean stop fills the main file of SQLite
            cluster.terminate(name)
            cluster.start(name)
        cluster.wait_until_whole()
        cluster.kill("node3")
        with cluster.client(timeout_s=60) as client:
            for key, value in ROWS.items():
                client.put(key, value)
        cluster.save()
        yield cluster


@pytest.mark.rule(4, cases=["2"])
@pytest.mark.parametrize("trial", TRIALS)
def test_no_acknowledged_write_is_lost(nodes: SavedCluster, trial: int) -> None:
    def check(client: zkv.Client) -> None:
        assert dict(client.scan(prefix="order:")) == ROWS

    run_trial(nodes, trial, ["node1", "node2"], check)
    wait_until(lambda: command(nodes, "verify").returncode == 0, "all replicas are equal")
    nodes.kill_all()


@pytest.fixture(scope="module")
def coordinators() -> Iterator[SavedCluster]:
    with SavedCluster(nodes=1, coordinators=3, secure=True, options={"coordinator2": SQLITE}) as cluster:
        command(cluster, "health", "--wait", "60").check_returncode()
        cluster.kill("coordinator3")
        with cluster.client(timeout_s=60) as client:
            for name in NAMES:
                client.create_table(name, "range")
                command(cluster, "user", "add", name).check_returncode()
        cluster.save()
        yield cluster


@pytest.mark.parametrize("trial", TRIALS)
def test_no_table_or_user_is_lost(coordinators: SavedCluster, trial: int) -> None:
    def check(client: zkv.Client) -> None:
        for name in NAMES:
            with pytest.raises(zkv.TableExists):  # only the leader says so; a map can be a node's copy
                client.create_table(name)

    run_trial(coordinators, trial, ["coordinator", "coordinator2"], check)
    assert set(NAMES) <= set(command(coordinators, "user", "list").stdout.split())
