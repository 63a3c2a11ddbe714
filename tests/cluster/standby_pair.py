"""Two clusters with the same keys and one location, for tests of a standby that choose each point themselves."""

import json
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen
from typing import Any

import pytest

from tools.standby import checker
from zkv.backup.locations import open_location
from zkv.backup.points.follower import Follower, Settings
from zkv.backup.points.segment import Point
from zkv.backup.standby.source import Source
from zkv.backup.standby.standby import Site, Standby, role_of
from zkv.cli.main import run
from zkv.net.keys import make_key_files
from zkv.testing import Cluster


class Pair:
    """`first` and `second` are the clusters, and `old` and `new` their clients."""

    def __init__(self, stack: ExitStack, folder: Path, capsys: pytest.CaptureFixture[str], *, secure: bool) -> None:
        self._stack, self._capsys = stack, capsys
        if secure:
            make_key_files(folder / "first")
            shutil.copytree(folder / "first", folder / "second")
        with ThreadPoolExecutor() as threads:  # a cluster with one node waits for others before it serves
            starting = [threads.submit(Cluster, 1, folder / name, secure=secure) for name in ("first", "second")]
            self.first, self.second = [stack.enter_context(one.result()) for one in starting]
        self.old, self.new = [stack.enter_context(one.client(timeout_s=30)) for one in (self.first, self.second)]
        self.path = folder / "backups"
        self.path.mkdir()
        self.location = open_location(str(self.path))
        self.source = Source(str(self.path), (), self.old.shard_map().cluster)
        settings = Settings(0.2, 3_600, 3_600, None, users=True, timeout_s=30)
        self._writer = Follower(self.old, self.location, settings, print, lambda point: None)

    def full(self) -> Point:
        """Begin a new log, which `point` then continues."""
        self._writer._last = None
        self._writer._next_point()
        return self._writer._last

    def point(self) -> Point:
        return self._writer.save_point()

    def follower(self) -> Standby:
        """Take the second cluster, and load it if it has no point."""
        client = self._stack.enter_context(self.second.client(timeout_s=30))
        site = Site(client, self.second.address, 30)
        standby = Standby(site, self.source, role_of(client).epoch)
        standby.take()
        if standby.state.whole is None:
            standby.load(self.source.latest())
        return standby

    def start(self, cluster: Cluster, *words: object) -> Popen[str]:
        command = [sys.executable, "-m", "zkv", *map(str, words), "--address", cluster.address]
        process = self._stack.enter_context(Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, text=True))
        self._stack.callback(process.kill)
        return process

    def run(self, cluster: Cluster, *words: object, code: int = 0) -> Any:
        """Run a command of `zkv standby`. Returns its JSON, or else its messages."""
        self._capsys.readouterr()
        keys = ["--keys", str(cluster.keys)] if cluster.keys else []
        ended = run(["standby", *map(str, words), "--address", cluster.address, *keys])
        out, err = self._capsys.readouterr()
        assert ended == code, err
        return json.loads(out) if "--json" in words and not code else err

    def promote_to(self, point: Point, *, without_location: bool = True) -> None:
        """Promote the second cluster, and check that it has exactly this point."""
        began_s = time.monotonic()
        self.run(self.second, "promote", *([self.path / "lost"] if without_location else []))
        present, served_ms = checker.present_rows(self.new), (time.monotonic() - began_s) * 1_000
        header, saved = checker.saved_point(self.location, point.cluster, point.name.time_ms)
        assert checker.differences(header, saved, present, served_ms) == []
