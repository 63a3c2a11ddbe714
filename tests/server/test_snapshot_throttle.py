"""Snapshots pause after a turn that handled some. The pause grows with the wait for a processor, and is bounded."""

import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import pytest

from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.server import snapshot_throttle
from zkv.server.snapshot_throttle import PAUSE_S_MAX, RunQueueDelay, SnapshotThrottle

pytestmark = [pytest.mark.timing, pytest.mark.interpreted]

TIMEOUT_S = 60.0


@dataclass
class Streams:
    """The attributes of SnapshotStreams that the throttle uses."""

    busy: bool = True
    worked: bool = False


class Node:
    """An event loop with simulated clocks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s, self.delay_s = 100.0, 10.0
        monkeypatch.setattr(time, "perf_counter", lambda: self.now_s)
        self.streams = Streams()
        self.throttle = SnapshotThrottle(
            cast(SnapshotStreams[ShardStateMachine], self.streams), cast(RunQueueDelay, self)
        )

    def total_s(self) -> float:
        """Stands in for RunQueueDelay."""
        return self.delay_s

    def turn(self, *, took_s: float, worked: bool, delay_s: float = 0.0) -> bool:
        """Run one turn. Returns whether snapshots were allowed in it."""
        is_allowed = not self.throttle.begin()
        self.streams.worked = worked
        self.now_s += took_s
        self.delay_s += delay_s
        self.throttle.end()
        return is_allowed

    def pause_s(self) -> float:
        """Run turns until snapshots are allowed. Returns how long that took."""
        started_s = self.now_s
        while not self.turn(took_s=0.0001, worked=False):
            continue
        return self.now_s - started_s


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(monkeypatch)


def test_turn_without_snapshots_causes_no_pause(node: Node) -> None:
    node.turn(took_s=0.01, worked=False)
    assert node.turn(took_s=0.001, worked=False)


def test_pause_grows_with_turn_and_processor_wait(node: Node) -> None:
    node.turn(took_s=0.001, worked=True)
    assert node.pause_s() == pytest.approx(0.001, abs=0.0003)
    node.turn(took_s=0.001, delay_s=0.0001, worked=True)
    assert node.pause_s() == pytest.approx(0.0018, abs=0.0003)


def test_poll_timeout_ends_with_pause(node: Node) -> None:
    node.turn(took_s=0.0015, worked=True)
    assert node.throttle.poll_timeout_ms(20) == 2
    assert node.throttle.poll_timeout_ms(1) == 1
    node.now_s += 0.01
    assert node.throttle.poll_timeout_ms(20) == 20
    node.turn(took_s=0.0025, worked=True)
    node.streams.busy = False
    assert node.throttle.poll_timeout_ms(20) == 20


def test_pause_is_bounded_after_long_turn(node: Node) -> None:
    node.turn(took_s=5.0, worked=True)
    assert node.pause_s() == pytest.approx(PAUSE_S_MAX, abs=0.001)


def test_first_turn_of_snapshot_causes_no_pause(node: Node) -> None:
    node.streams.busy = False
    node.turn(took_s=5.0, worked=True)
    node.streams.busy = True
    assert node.turn(took_s=0.001, worked=False)


def test_pause_ends_when_no_stream_is_left(node: Node) -> None:
    node.turn(took_s=5.0, worked=True)
    assert not node.turn(took_s=0.001, worked=False)
    node.streams.busy = False
    assert node.turn(took_s=0.001, worked=False)


@pytest.mark.parametrize("has_schedstat", [True, False])
def test_run_queue_delay_grows_under_load(has_schedstat: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not has_schedstat:
        monkeypatch.setattr(snapshot_throttle, "_SCHEDSTAT", Path("/nowhere"))
    run_queue = RunQueueDelay()
    before_s, started_s = run_queue.total_s(), time.monotonic()
    competitors = [
        subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(2 * (os.cpu_count() or 1))
    ]
    try:
        while run_queue.total_s() - before_s < 0.01:
            assert time.monotonic() - started_s < TIMEOUT_S, "no delay was measured"
    finally:
        for process in competitors:
            process.kill()
            process.wait()
        run_queue.close()
