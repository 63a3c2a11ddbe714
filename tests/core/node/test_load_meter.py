"""What a node counts for each owner, and what it remembers about connections."""

import pytest

from tests.core.node.single_turns import READ, put
from tests.core.node.three_nodes import CLIENT, Trio
from tests.core.node.users import POLICY, adopt, answer
from zkv.core.load.ledger import Source
from zkv.core.node.clients import connection_owners
from zkv.core.node.clients.load_meter import LoadMeter
from zkv.core.protocol.load import Introduction

GATEWAY = Introduction(bytes(16), "a\nb", is_gateway=True)


def meters_of(trio: Trio) -> dict[str, LoadMeter]:
    """Count at each node. The client says that it is a gateway."""
    meters = {}
    for name, machine in trio.machines.items():
        node = machine.node
        meters[name] = node.frames.meter = LoadMeter(node.owners, node.follower, node.pending.latencies, 0.0)
        node.owners.opened(CLIENT, "10.0.0.9")
        node.from_client(CLIENT, GATEWAY)
        adopt(trio, name, POLICY)
    return meters


def test_a_forwarded_request_counts_once_and_a_user_cannot_hide_as_a_gateway() -> None:
    trio = Trio()
    meters, entry = meters_of(trio), trio.others(trio.leader())[0]
    answer(trio, entry, READ)
    trio.machines[entry].node.from_client(CLIENT, GATEWAY)
    found = [(name, one.source, one.per_s.requests) for name, meter in meters.items() for one in meter.report()]
    assert found == [(entry, Source("ann", "10.0.0.9", "a?b", "default", "zkv"), 1)]


def test_a_gateway_counts_only_for_the_table() -> None:
    trio = Trio()
    leader = trio.leader()
    meter = meters_of(trio)[leader]
    trio.machines[leader].node.pending.latencies.turn_began_s = 1.0
    meter.replied(CLIENT, trio.answer(leader, put(1, bytes(1_000))), 500, 1.25)
    assert meter.report() == []
    assert meter.by_table() == {"default": (1, pytest.approx(1_550, abs=50), 0.25, 0)}


@pytest.mark.interpreted
def test_short_connections_displace_neither_an_active_client_nor_a_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_owners, "CONNECTIONS_KEPT", 5)
    owners = connection_owners.ConnectionOwners()
    owners.introduced(b"gateway", GATEWAY)
    owners.opened(CLIENT, "active")
    for number in range(20):
        owners.opened(bytes([number]), "short")
        assert owners.keep_active(CLIENT).host == "active"
    owners.opened(b"gateway", "")
    assert (len(owners.known), owners.known[b"gateway"].is_gateway) == (5, True)
