"""Kills leaders under a continuous backup, and compares restored times with the acknowledged writes.

`python -m tools.growth.backup_kills --kills 30` exits with 1 if a restored time lacks a write or has a later one, or if
the points pause for more than LATE_S beyond a failover. Every third node stays down until the points have returned.
"""

import argparse
import subprocess
import sys
import threading
import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import count, pairwise
from tempfile import TemporaryDirectory
from typing import Final

import zkv
from tools.criteria import report
from zkv.backup.format import Rows
from zkv.backup.locations import Location, open_location
from zkv.backup.points.stored import PointArchive, timeline_of
from zkv.backup.points.timeline import shown_time
from zkv.testing import Cluster

EVERY_S: Final = 0.25
LATE_S: Final = 2.0  # for a new leader to be reported, and for a repeated snapshot
_TIMES_PER_KILL: Final = 3
_ZKV: Final = (sys.executable, "-m", "zkv")


class Writer(threading.Thread):
    """Writes the numbers in their order, each to another key. `sent` and `acknowledged` have their times."""

    def __init__(self, client: zkv.Client) -> None:
        super().__init__(daemon=True)
        self.sent: list[float] = []
        self.acknowledged: list[float] = []
        self.stop = threading.Event()
        self._client = client

    def run(self) -> None:
        for number in count():
            if self.stop.wait(0.03):
                return
            self.sent.append(time.time())
            self._client.put(str(number), b"")
            self.acknowledged.append(time.time())


def _wait(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 60
    while not condition():
        if time.monotonic() > end_s:
            raise TimeoutError("the writes or the points have stopped")
        time.sleep(0.1)


def _points(location: Location) -> list[float]:
    return [point.time_ms / 1_000 for point in timeline_of(location).restorable]


def _kill_leader(cluster: Cluster, location: Location, writer: Writer, number: int) -> tuple[float, float]:
    """Kill a leader and start it again. Return the time of the kill, and that at which all has resumed."""

    def await_progress() -> None:
        since_s = time.time() + EVERY_S
        _wait(lambda: min(_points(location)[-1], writer.acknowledged[-1]) > since_s)

    node, killed_s = cluster.leader_of(str(number)), time.time()
    cluster.kill(node)
    if number % 3 == 2:
        await_progress()
    cluster.start(node)
    await_progress()
    cluster.wait_until_whole()
    return killed_s, time.time()


def _longest_pause(times: Sequence[float], start_s: float, end_s: float) -> float:
    return max([later - one for one, later in pairwise(times) if later > start_s and one < end_s], default=0.0)


def _is_right(keys: Sequence[bytes], time_s: float, points: Sequence[float], writer: Writer) -> bool:
    """A point has the writes that were acknowledged before it began, which was after the previous point's time."""
    least = bisect_left(writer.acknowledged, points[bisect_right(points, time_s) - 2] - 0.002)
    is_complete = sorted(map(int, keys)) == list(range(len(keys)))
    return is_complete and least <= len(keys) <= bisect_right(writer.sent, time_s)


def _saved_keys(location: Location, time_s: float) -> list[bytes]:
    pieces = PointArchive(location, int(time_s * 1_000)).read()[1]
    return [row.key for piece in pieces if isinstance(piece, Rows) for row in piece.rows]


def _run(cluster: Cluster, client: zkv.Client, folder: str, kills: int) -> dict[str, bool]:
    location, writer, address = open_location(folder), Writer(client), ["--address", ",".join(cluster.addresses())]
    client.get("0")
    writer.start()
    with subprocess.Popen([*_ZKV, "backups", "follow", folder, "--every", str(EVERY_S), *address]) as follower:
        try:
            _wait(lambda: len(_points(location)) > 2)
            spans = [_kill_leader(cluster, location, writer, number) for number in range(kills)]
        finally:
            follower.terminate()
            writer.stop.set()
    writer.join()
    points = _points(location)
    pauses = [(_longest_pause(points, *span), _longest_pause(writer.acknowledged, *span)) for span in spans]
    steps = [step / _TIMES_PER_KILL for step in range(_TIMES_PER_KILL)]
    times = [min(start_s + step * (end_s - start_s), points[-1]) for start_s, end_s in spans for step in steps]
    results = [_is_right(_saved_keys(location, one), one, points, writer) for one in times]
    words = ["--to", shown_time(int(times[-1] * 1_000)), "--table", "default", "--as", "copy"]
    subprocess.run([*_ZKV, "restore", folder, *words, *address], check=True)
    results.append(_is_right([key for key, _ in client.scan(table="copy")], times[-1], points, writer))
    late_s = max([gap - EVERY_S - failover for gap, failover in pauses])
    print(f"kills: {kills}")
    gap_s, failover_s = map(max, zip(*pauses, strict=True))
    print(f"longest failover: {failover_s:.1f} s")
    print(f"longest gap in the points: {gap_s:.1f} s; at most {late_s:.1f} s beyond its failover and the interval")
    print(f"restored times compared with {len(writer.sent)} writes: {len(results)}; wrong: {results.count(False)}")
    return {
        "each restored time has its acknowledged writes, and no later one": all(results),
        "a restore accepts each time between the first and the last point": len(timeline_of(location).ranges()) == 1,
        f"no gap exceeds its failover by more than {LATE_S:g} s": late_s <= LATE_S,
    }


def main() -> int:
    """Run the kills, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=30)
    kills = parser.parse_args().kills
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=60) as client, TemporaryDirectory() as folder:
        return report(_run(cluster, client, folder, kills))


if __name__ == "__main__":
    sys.exit(main())
