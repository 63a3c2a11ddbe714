"""The distance and bandwidth of a run's hosts, and the check that a run without faults sends its bytes about once."""

from itertools import permutations
from typing import Final

from zkv.core.client import operations
from zkv.lab.sim.environment.world import MS, World
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.testbed import Testbed
from zkv.testing.checkers.sent_once import Traffic, bulk_rows, excess_traffic
from zkv.testing.links.host_links import LOOPBACK, NETWORKS, HostLink

_FIRST_SEED: Final = 1_000  # tests rely on the events of lower seeds
_SHARE: Final = 0.25
_LINKS: Final = NETWORKS | {"far": HostLink(300, 20)}
_BULK_MS: Final = 60_000


def draw_link(world: World, plan: Plan) -> HostLink:
    """Return the link of all hosts: that of the plan, or else by chance. Lone callers need loopback for shortcuts."""
    if plan.network:
        return _LINKS.get(plan.network, LOOPBACK)
    rng = world.rng("network")
    is_drawn = world.seed >= _FIRST_SEED and not plan.lone and rng.random() < _SHARE
    return rng.choice([*_LINKS.values()]) if is_drawn else LOOPBACK


def check_bulk_rows(testbed: Testbed, table: str) -> list[str]:
    """Write and read large rows with a new client. Describe what has failed, or was sent more than about once."""
    world, sent = testbed.world, testbed.cluster.network.sent_bytes
    nodes = [node.name for node in testbed.cluster.nodes]
    client = testbed.new_program("bulk")

    def traffic() -> Traffic:
        return Traffic(
            sum([sent[client.name, node] for node in nodes]),
            sum([sent[node, client.name] for node in nodes]),
            sum([sent[source, target] for source, target in permutations(nodes, 2)]),
        )

    def ask(request: object) -> object:
        results: list[object] = []
        client.send_admin(request, _BULK_MS, results.append)
        world.run(world.now_us + 2 * _BULK_MS * MS, lambda: bool(results))
        return results[0]

    rows, before = bulk_rows(world.rng("bulk")), traffic()
    if isinstance(written := ask(operations.mput(rows, table=table, w="all")), Exception):
        return [f"without a fault, a write of large rows has failed: {written}"]
    if (found := ask(operations.mget(rows, table=table))) != rows:
        return [f"without a fault, a read of large rows has returned {found!s:.200}"]
    return excess_traffic(before, traffic())
