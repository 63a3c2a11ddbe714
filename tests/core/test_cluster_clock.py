"""One wrong clock does not set the time of a gateway (rule 75)."""

import pytest

from zkv.core.cluster_clock import DOWN, ClusterClock, Reading

pytestmark = pytest.mark.rule(75)

SILENT, STOPPED, OLD = "silent", "stopped", "old"
Host = float | str  # the error of its clock, or why it gives no reading


def compare(clock: ClusterClock, own_s: float, *hosts: Host, took_s: float = 0.0) -> float | None:
    """Return the error of the gateway's time. Each host has a node and a coordinator, which answer halfway."""
    answers: dict[str, dict[str, object] | None] = {}
    for name, host in zip("abc", hosts, strict=False):
        for address in (f"{name}:1", f"{name}:2"):
            if isinstance(host, str):
                answers[address] = {OLD: {}, STOPPED: DOWN}.get(host)
            else:
                answers[address] = {"clock": Reading(address, name, 100 + took_s / 2 + host)._asdict()}
    clock.compare(answers, 100, 100 + took_s, own_s)
    return clock.offset_s if clock.is_set else None


@pytest.mark.parametrize(
    ("machine", "own_s", "hosts", "at_start", "later"),
    [
        pytest.param("g", 600, (0, 0, 0), 0, 0, id="the gateway is ahead"),
        pytest.param("g", -600, (0, 0, SILENT), 0, 0, id="the gateway is behind"),
        pytest.param("g", 0, (600, 0, 0), 0, 0, id="a server is ahead"),
        pytest.param("g", 0, (600, 0, SILENT), 0, 0, id="the gateway ends a tie"),
        pytest.param("a", 600, (600, 0, 0), 0, 0, id="a whole host is ahead"),
        pytest.param("a", 600, (600, 0, SILENT), None, 0, id="a host has one vote"),
        pytest.param("a", 600, (600, SILENT, SILENT), None, 0, id="the wrong host is cut off"),
        pytest.param("g", 600, (SILENT, SILENT, SILENT), None, 0, id="the gateway is cut off"),
        pytest.param("a", 600, (600, 0, STOPPED), None, 0, id="a stopped host could end the tie"),
        pytest.param("a", 600, (600, STOPPED, STOPPED), 600, 0, id="the stopped nodes may share the machine"),
        pytest.param("a", 600, (600,), 600, 600, id="a single machine"),
        pytest.param("g", 600, (600, 600, 600), 600, 600, id="all clocks are set"),
        pytest.param("g", 600, (0,), 0, 0, id="two machines and a wrong gateway"),
        pytest.param("g", 0, (600,), 600, 0, id="two machines and wrong servers"),
        pytest.param("g", 0, (100, 200, 300), 0, 0, id="no two clocks agree"),
        pytest.param("g", 600, (OLD, OLD, OLD), 600, 600, id="only old servers"),
        pytest.param("g", 0, (600, OLD, OLD), 0, 0, id="the first upgraded host is wrong"),
        pytest.param("g", 0.75, (0, 0, 0), 0.75, 0.75, id="a small difference"),
    ],
)
def test_time_of_a_gateway(
    machine: str, own_s: float, hosts: tuple[Host, ...], at_start: float | None, later: float
) -> None:
    assert compare(ClusterClock(machine, own_s), own_s, *hosts) == at_start
    running = ClusterClock(machine, 0)
    compare(running, 0, *[OLD if host == OLD else 0 for host in hosts])
    assert compare(running, own_s, *hosts) == later


@pytest.mark.parametrize("took_s", [0.5, 3.0, 600.0])
@pytest.mark.parametrize("own_s", [0, 1.25, 200])
def test_slow_comparison_changes_no_time_and_names_no_server(took_s: float, own_s: float) -> None:
    clock = ClusterClock("g", own_s)
    compare(clock, own_s, 0, 0, 0)
    assert compare(clock, own_s, 0, 0, 0, took_s=took_s) == 0
    assert (clock.ahead_s, clock.others_ahead_s) == (own_s, {})


def test_gateway_starts_although_each_comparison_is_slow() -> None:
    clock = ClusterClock("g", 0)
    assert [compare(clock, 0, 0, 0, 0, took_s=5) for _ in range(3)] == [None, None, 0]


def test_small_steps_do_not_add_up_and_the_time_does_not_alternate() -> None:
    clock = ClusterClock("g", 0)
    assert [compare(clock, own_s, 0, 0, 0) for own_s in (0.75, 1.5, 0.75, 0.25)] == [0.75, 0, 0, 0.25]


def test_comparison_is_due_after_an_interval_or_a_jump() -> None:
    clock = ClusterClock("g", 0)
    compare(clock, 0, 0, -600, 0)
    assert clock.others_ahead_s == {"b:1": -600, "b:2": -600}
    assert [clock.is_due(101, 0), clock.is_due(101, 5), clock.is_due(110, 0)] == [False, True, True]
