"""The recorder and the load loops: which requests count, with a closed and with an open loop."""

import pytest

from zkv.client.callback_client import Done
from zkv.core.client import operations
from zkv.core.client.request import Request
from zkv.errors import Overloaded
from zkv.lab.bench import loops
from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.loops import open_slots, send_at_rate
from zkv.lab.bench.plan import Plan, Workload
from zkv.lab.bench.recorder import LatencyRecorder


def next_request() -> Request[object]:
    return operations.get(b"key")


class Clock:
    """Replaces the module `time` for the loops. Only a sleep or a turn of the client moves it."""

    def __init__(self) -> None:
        self.now_s = 0.0

    def perf_counter(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr(loops, "time", clock := Clock())
    return clock


class Stalling:
    """A fake client that answers no request before `until`, and then all of them at once."""

    def __init__(self, clock: Clock, until: float) -> None:
        self._clock = clock
        self._until = until
        self._waiting: list[Done] = []
        self.most_outstanding = 0

    @property
    def outstanding(self) -> int:
        return len(self._waiting)

    def submit(self, request: Request[object], done: Done) -> None:
        self._waiting.append(done)
        self.most_outstanding = max(self.most_outstanding, self.outstanding)

    def turn(self, *, most_ms: int = 100) -> None:
        self._clock.sleep(0.0001)
        if self._clock.now_s >= self._until:
            self.drain()

    def drain(self) -> None:
        waiting, self._waiting = self._waiting, []
        for done in waiting:
            done(b"value")


def test_recorder_discards_warmup_and_counts_seconds() -> None:
    recorder = LatencyRecorder(begin=10.0, end=12.0)
    recorder.latencies += [5.0] * 600
    recorder.errors.append("Timeout")
    recorder.update(9.5)
    recorder.update(10.25)  # the first update after `begin` starts the measurement
    recorder.latencies += [0.001] * 600 + [0.002] * 100
    recorder.update(10.5)
    recorder.errors += ["Timeout", "Overloaded"]
    recorder.update(11.25)
    recorder.latencies.append(0.004)
    recorder.stop(12.25)
    outcome = recorder.outcome()
    assert (outcome.seconds, outcome.requests, outcome.rows) == (2.0, 701, 701)
    assert outcome.errors == {"Timeout": 1, "Overloaded": 1}
    assert [(second.at, second.requests, second.errors) for second in outcome.timeline] == [(1, 700, 2)]
    assert Histogram(outcome.latencies).total == 701


def test_closed_loop_counts_errors_and_continues(clock: Clock) -> None:
    recorder = LatencyRecorder(begin=0.0, end=60.0)
    driver = Stalling(clock, until=0.0)
    open_slots(driver.submit, next_request, Plan(workload=Workload.get, outstanding=2), recorder)
    failing, driver._waiting = driver._waiting, []
    failing[0](Overloaded("full"))
    failing[1](b"value")
    assert recorder.errors == ["Overloaded"]
    assert len(recorder.latencies) == 1
    assert driver.outstanding == 2  # both slots have sent another request


def test_open_loop_counts_requests_due_during_stall(clock: Clock) -> None:
    """A closed loop with 10 requests in flight would count only 10 slow requests during the stall."""
    recorder = LatencyRecorder(begin=0.0, end=0.5)
    driver = Stalling(clock, until=0.3)
    plan = Plan(workload=Workload.get, outstanding=10, rate=1_000.0)
    send_at_rate(driver, next_request, plan, recorder)
    outcome = recorder.outcome()
    assert driver.most_outstanding == 10
    assert outcome.requests + outcome.errors.get("unsent", 0) in range(480, 502)
    slow = sum(count for bucket, count in outcome.latencies.items() if Histogram({bucket: 1}).maximum > 0.1)
    assert slow >= 150


def test_unsent_requests_count_as_errors(clock: Clock) -> None:
    recorder = LatencyRecorder(begin=0.0, end=0.2)
    send_at_rate(
        Stalling(clock, until=60.0), next_request, Plan(workload=Workload.get, outstanding=5, rate=1_000.0), recorder
    )
    outcome = recorder.outcome()
    assert outcome.requests == 5
    assert outcome.errors["unsent"] in range(190, 197)
