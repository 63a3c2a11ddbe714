"""Health names wrong clocks."""

from tests.monitoring.clusters import gateway
from zkv.core.cluster_clock import Reading
from zkv.monitoring.clocks import wrong_clock, wrong_clocks

ONE_MACHINE = [Reading("n1", "a", 600), Reading("n2", "a", 600), Reading("n3", "a", 600)]


def test_most_machines_are_right_although_one_answers_late() -> None:
    lines = wrong_clocks([*ONE_MACHINE, Reading("n4", "b", 0), Reading("n5", "c", -1.5)], [])
    assert lines == [wrong_clock(name, 600) for name in ("n1", "n2", "n3")]


def test_servers_that_differ_only_from_a_running_gateway_are_named() -> None:
    gateways = [gateway("g1", other_clocks_ahead_s={"n1": 600}), gateway("g2", silent_s=60, clock_ahead_s=5)]
    assert wrong_clocks(ONE_MACHINE, gateways) == [wrong_clock("n1", 600)]
