"""What a load of the upgrade is, and what it works with."""

import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pymongo
import redis

from tests.cluster.released_cluster import GATEWAYS, ROOT, Load, ReleasedCluster
from tests.processes import importing_from_cwd

Database = pymongo.database.Database[dict[str, Any]]


class Scene(ExitStack):
    """A cluster, its clients, and the calls that repeat while its processes restart. Each call must succeed."""

    def __init__(self, cluster: ReleasedCluster, directory: Path) -> None:
        super().__init__()
        self.cluster, self.directory = cluster, directory
        self.client = self.enter_context(cluster.client(timeout_s=60))
        self.redis = {name: self.enter_context(redis.from_url(cluster.gateway(name).redis_url)) for name in GATEWAYS}
        self._mongo = [self.enter_context(pymongo.MongoClient(cluster.gateway(name).mongo_uri)) for name in GATEWAYS]
        self.between_restarts: list[Callable[[], object]] = []  # calls that must not overlap a restart
        self._loads: list[tuple[Load, str]] = []

    def databases(self, name: str) -> list[Database]:
        """Return the database as each gateway serves it."""
        return [client[name] for client in self._mongo]

    def repeat(self, call: Callable[[], object], pause_s: float, *, gateway: str = "") -> Load:
        """Repeat the call in a thread. If it needs one `gateway`, it pauses while that restarts."""
        load = Load(call, pause_s)
        self.callback(load.stop)
        self._loads.append((load, gateway))
        return load

    def start(self, code: Path, *arguments: str, **options: Any) -> subprocess.Popen[str]:
        """Start Python with the package `zkv` of the directory `code`. The end of the scene kills it."""
        environment = importing_from_cwd(PYTHONPATH=str(ROOT), ZKV_ADDRESS=",".join(self.cluster.addresses()))
        process = subprocess.Popen([sys.executable, *arguments], cwd=code, env=environment, text=True, **options)
        self.callback(self.enter_context(process).kill)
        return process

    def restart(self, name: str, *, is_old: bool) -> None:
        """Restart a process with the last release or with this code. Each load begins a call meanwhile."""
        with ExitStack() as pauses:
            for load in [load for load, gateway in self._loads if gateway == name]:
                pauses.enter_context(load.pause)
            self._hurry()
            (self.cluster.take_back if is_old else self.cluster.upgrade)(name)

    def wait_for_progress(self) -> None:
        """Make the calls `between_restarts`, and return when each load has ended another call."""
        before = [(load, load.done) for load, _ in self._loads]
        self._hurry()
        for call in self.between_restarts:
            call()
        for load, done in before:
            load.wait_for_progress(done + 1 - load.done)

    def _hurry(self) -> None:
        for load, _ in self._loads:
            load.hurry()

    def stop_loads(self) -> None:
        for load, _ in self._loads:
            load.stop()
        assert [error for load, _ in self._loads for error in load.errors] == []


class Subject:
    """One kind of data. Its constructor stores it on the last release, and begins its loads with `Scene.repeat`."""

    def exercise(self, stage: int) -> None:
        """Do what is too costly to repeat all the time.

        In stage 0, only the first gateway runs this code. In stage 1, on the way back, only the second does.
        Stage 2 is after the finish.
        """

    def check(self) -> None:
        """Compare the data with the acknowledged writes, after the loads have stopped."""
