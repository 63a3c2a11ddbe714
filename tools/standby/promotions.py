"""Promotions at random moments, amid kills of both clusters and of the followers: `python -m tools.standby.promotions`.

After each promotion, all rows must equal one point of the source. The old cluster then becomes the standby. Some
promotions are killed and repeated, and some find no location. Some pauses of the backup leave a gap.
"""

import json
import random
import signal
import subprocess
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Annotated

import zkv
from tools.harness import Bench, benchmark
from tools.standby import checker, load
from zkv.backup.locations import open_location
from zkv.backup.standby.standby import role_of
from zkv.core.protocol.roles import RoleKind
from zkv.testing import Cluster

_KEEP_S = 3
_BACKUP = ("--every", "500ms", "--full-every", "3s", "--keep-changes", f"{_KEEP_S}s", "--scrub", "off")
_WAIT_S = 90
_ATTEMPTS = 5


class Round:
    """One promotion of the cluster `standby`."""

    def __init__(self, bench: Bench, source: Cluster, standby: Cluster, location: Path, seed: int) -> None:
        self._bench, self._source, self._standby, self._location = bench, source, standby, location
        self._random = random.Random(seed)
        self._load = load.Load(source, seed)
        self._client = bench.client(standby, timeout_s=30)
        self._cluster = bench.client(source).shard_map().cluster
        self._followed = bench.directory() / "location"  # a link, so that only the standby loses the location
        self._followed.symlink_to(location)
        self._down: list[tuple[Cluster, str]] = []
        self._began_s = time.monotonic()
        self.events: list[str] = []

    def run(self) -> list[str]:
        """Return the differences between the promoted cluster and its point."""
        with self._load.running():
            self._backup = self._start_backup()
            assert self._backup.stdout is not None
            self._backup.stdout.readline()
            self._follower = self._start_follower()
            self._note("saved")
            self._await_first_point()
            self._note("loaded")
            for _ in range(self._random.randint(1, 3)):
                time.sleep(self._random.uniform(0.2, 1))
                self._fault()
            time.sleep(self._random.uniform(0, 1.5))
            began_s, point_ms = self._promote()
            self._note("promoted")
            present = checker.present_rows(self._client)
            served_ms = (time.monotonic() - began_s) * 1_000
            self._backup.kill()
            self._restart()
            self._note("read")
        header, saved = checker.saved_point(open_location(str(self._location)), self._cluster, point_ms)
        found = checker.differences(header, saved, present, served_ms)
        self._note(f"{sum(map(len, saved.values()))} rows")
        return found if load.total(self._client) == load.TOTAL else [*found, "the sum of the accounts differs"]

    def _note(self, event: str) -> None:
        self.events.append(f"{time.monotonic() - self._began_s:.1f} s {event}")

    def _start_backup(self) -> subprocess.Popen[str]:
        words = ("backups", "follow", self._location, *_BACKUP, "--adopt", "--json")
        return self._bench.start(self._source, *words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def _start_follower(self) -> subprocess.Popen[str]:
        words = ("standby", "follow", self._followed, "--cluster", f"{self._cluster:x}", "--replace", "--yes")
        return self._bench.start(self._standby, *words)

    def _await_first_point(self) -> None:
        end_s = time.monotonic() + _WAIT_S
        while not ((role := role_of(self._client)).kind is RoleKind.STANDBY and role.progress.point_ms):
            if time.monotonic() > end_s or self._follower.poll() is not None:
                raise ChildProcessError(f"the standby has no point: {role}")
            time.sleep(0.1)

    def _fault(self) -> None:
        self._restart()
        kind = self._random.choice(("source", "source", "standby", "standby", "follower", "follower", "backup", "gap"))
        if kind == "follower":
            self._follower.kill()
            self._follower = self._start_follower()
        elif kind == "backup":
            self._backup.kill()
            self._backup = self._start_backup()
        elif kind == "gap":
            self._backup.send_signal(signal.SIGSTOP)
            time.sleep(_KEEP_S)
            self._backup.send_signal(signal.SIGCONT)
            end_s = time.monotonic() + _KEEP_S
            while time.monotonic() < end_s and not (problem := role_of(self._client).progress.problem):
                time.sleep(0.1)
            kind += f" ({problem or 'no reload yet'})"
        else:
            cluster = self._source if kind == "source" else self._standby
            name = self._random.choice(cluster.names)
            cluster.kill(name)
            self._down.append((cluster, name))
            kind += f" {name}"
        self._note(kind)

    def _restart(self) -> None:
        while self._down:
            cluster, name = self._down.pop()
            cluster.start(name)

    def _promote(self) -> tuple[float, int]:
        """Promote until that succeeds. Returns a time at which the cluster did not serve yet, and that of the point."""
        if self._random.random() < 0.5:
            self._followed.unlink()
            self._note("no location")
        if self._random.random() < 0.5:
            self._follower.kill()
            self._note("no follower")
        began_s = time.monotonic()
        if self._random.random() < 0.5:
            self._kill_a_promotion()
        self._restart()
        for _ in range(_ATTEMPTS):
            ended = self._bench.run(self._standby, "standby", "promote", "--json", check=False)
            if not ended.code:
                return began_s, round(datetime.fromisoformat(json.loads(ended.output)["point"]).timestamp() * 1_000)
            self._note(f"repeated after: {ended.messages.strip()}")
        raise AssertionError(self.events)

    def _kill_a_promotion(self) -> None:
        """Kill the command at a random time after it has superseded the follower."""
        self._restart()
        epoch, process = role_of(self._client).epoch, self._bench.start(self._standby, "standby", "promote")
        with suppress(zkv.ZkvError):
            while process.poll() is None and role_of(self._client).epoch == epoch:
                time.sleep(0.01)
        time.sleep(self._random.uniform(0, 0.5))
        process.kill()
        self._note("killed promotion")


@benchmark
def measure(
    bench: Bench,
    count: Annotated[int, "the number of promotions"] = 30,
    nodes: Annotated[int, "of each cluster"] = 3,
    seed: int = 1,
) -> None:
    """Promote the two clusters in turns."""
    source, standby, location, wrong = bench.cluster(nodes), bench.cluster(nodes), bench.directory(), 0
    load.prepare(bench.client(source))
    for number in range(count):
        with bench.scope():
            one = Round(bench, source, standby, location, seed * 1_000 + number)
            found = one.run()
        bench.log(f"promotion {number + 1}: {', '.join(one.events)}: {'; '.join(found[:5]) or 'equal'}")
        source, standby, wrong = standby, source, wrong + bool(found)
    bench.at_most(f"promotions, of {count}, that differ from their point", wrong, 0)
