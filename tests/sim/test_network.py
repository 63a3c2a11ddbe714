"""Tests the distance, rate and queues of simulated links."""

import pytest

from zkv.lab.sim.environment.network import CALM, Network, ReceivedFrame
from zkv.lab.sim.environment.world import MS, SECOND, World
from zkv.testing.links.host_links import HostLink

MB = 1_000_000  # takes one second


@pytest.mark.parametrize(
    ("frames", "expected_ms"),
    [
        pytest.param([("a", "b", "x", MB), ("a", "b", "x", 1)], [1_150, 1_150], id="a connection is in order"),
        pytest.param([("a", "b", "x", MB), ("a", "b", "y", 1)], [1_150, 150], id="another connection passes"),
        pytest.param([("a", "b", "x", MB), ("a", "c", "x", MB)], [2_150, 2_150], id="the sender's rate is shared"),
        pytest.param([("a", "c", "x", MB), ("b", "c", "x", MB)], [2_150, 2_150], id="the receiver's rate is shared"),
        pytest.param([("a", "b", "x", MB), ("b", "a", "x", MB)], [1_150, 1_150], id="each direction has its rate"),
    ],
)
def test_arrival_times(frames: list[tuple[str, str, str, int]], expected_ms: list[int]) -> None:
    world = World(1)
    network = Network(world, CALM)
    network.shape(HostLink(300, 8))
    arrived_ms: dict[int, int] = {}
    for name in "abc":
        network.connect(name, lambda frame: arrived_ms.update({frame.sender[0]: world.now_us // MS}))
    for number, (source, target, channel, size) in enumerate(frames):
        network.send(source, target, ReceivedFrame(channel, bytes([number]), bytes(size)))
    world.run(5 * SECOND)
    assert [arrived_ms[0], arrived_ms[1]] == pytest.approx(expected_ms, abs=10)
