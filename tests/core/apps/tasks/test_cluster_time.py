"""`ClusterTime.read_ms` rarely needs a request, and never returns the unconfirmed time of its own machine."""

from random import Random

import pytest

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.errors import Unavailable

HOUR_MS = 3_600_000


class Clocks:
    """A client whose clock is an hour ahead of those of three hosts. Only `answering` of them reply."""

    def __init__(self, answering: int) -> None:
        self.now_ms, self.requests, self.answering = 0, 0, answering
        rng = Random(1)
        around = Surroundings(lambda: self.now_ms, rng.random, rng.randbytes, wall_ms=lambda: self.now_ms + HOUR_MS)
        self.time = ClusterTime(around)

    def read_ms(self) -> int:
        steps, answer = self.time.read_ms(), None
        while True:
            try:
                steps.send(answer)
            except StopIteration as end:
                return end.value
            self.requests += 1
            clocks = [{"process": host, "machine": host, "wall_s": self.now_ms / 1_000} for host in "abc"]
            answer = {
                f"{one['machine']}:1": {"clock": one} if n < self.answering else None for n, one in enumerate(clocks)
            }


def test_time_needs_one_request_a_minute() -> None:
    clocks = Clocks(3)
    assert (clocks.time.known_ms(), clocks.read_ms(), clocks.requests) == (None, 0, 1)
    clocks.now_ms = 59_000
    assert (clocks.time.known_ms(), clocks.read_ms(), clocks.requests) == (59_000, 59_000, 1)
    clocks.now_ms, clocks.answering = 61_000, 0
    assert (clocks.time.known_ms(), clocks.read_ms(), clocks.read_ms(), clocks.requests) == (None, 61_000, 61_000, 2)


def test_time_is_refused_until_clocks_agree() -> None:
    clocks = Clocks(1)
    with pytest.raises(Unavailable, match="the time of the cluster is unknown"):
        clocks.read_ms()
    clocks.answering = 2
    assert clocks.read_ms() == 0
