"""A client sends and receives its bytes once, whether its own link is slow or the links between the nodes are."""

from typing import Any

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.liveness import Traffic
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
MIB = 1024 * 1024


def with_link(link: HostLink, *hosts: str) -> GroupCluster:
    group = GroupCluster()
    for node in group.cluster.nodes:
        node._has_cold_rows = False  # a cold read can stall for over a second
    group.cluster.network.shape(link, *hosts)
    group.client.start()
    group.client.has_lanes = False
    group.client.wake()
    return group


def ask(group: GroupCluster, request: object) -> Any:
    results: list[object] = []
    group.client.send_admin(request, 60_000, results.append)
    group.wait_until(lambda: bool(results), 120)
    assert not isinstance(results[0], Exception)
    return results[0]


def check_sent_once(group: GroupCluster, size: int) -> None:
    sent = group.cluster.network.sent_bytes
    ask(group, ops.put("key", bytes(size)))
    assert len(ask(group, ops.get("key"))) == size
    for side in (0, 1):
        assert size < sum(count for link, count in sent.items() if link[side] == "client") < 1.1 * size


@pytest.mark.parametrize(
    ("link", "size"), [(HostLink(600, 5), 3 * MIB), (HostLink(30, 5), MIB), (HostLink(2, 0.5), MIB // 4)]
)
def test_value_crosses_slow_link_once(link: HostLink, size: int) -> None:
    check_sent_once(with_link(link, "client"), size)


def test_value_is_sent_once_to_nodes_with_slow_links() -> None:
    group = with_link(HostLink(30, 10))
    group.cluster.network.shape(HostLink(), "client")
    check_sent_once(group, 3 * MIB)


def test_pieces_are_sent_once_without_reports_of_progress() -> None:
    group = with_link(HostLink(30, 5), "client")
    group.client.router.liveness.traffic = lambda address: Traffic()
    check_sent_once(group, 3 * MIB)


def test_distant_client_gets_status_of_all_processes() -> None:
    group = with_link(HostLink(900, 5), "client")
    statuses = ask(group, admin.status())
    assert len([status for status in statuses.values() if status]) == 6
    assert 900 <= group.client.router.endpoints.distance_ms < 950


def test_large_write_leaves_paused_leader_without_coordinators() -> None:
    group = with_link(HostLink())
    ask(group, ops.put("key", b""))
    sent = group.cluster.network.sent_bytes
    ask(group, ops.put("key", bytes(MIB)))
    leader = max(group.cluster.nodes, key=lambda node: sent["client", node.name])
    for process in (leader, *group.cluster.coordinators):
        process.pause()
    began_us = group.world.now_us
    ask(group, ops.put("key", bytes(MIB)))
    assert group.world.now_us - began_us < 2_500_000
