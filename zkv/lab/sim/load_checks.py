"""Runs the final checks of the loads that do not record their calls in the common history, and of changefeeds."""

from collections.abc import Sequence

from zkv.lab.sim.changefeeds import check_changefeeds
from zkv.lab.sim.environment.world import World
from zkv.lab.sim.expiry import check_expiry
from zkv.lab.sim.large_values import check_large_values
from zkv.lab.sim.mixed_transactions import check_transactions
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.queues import check_queues
from zkv.lab.sim.quotas import check_quotas
from zkv.lab.sim.transfers import check_transfers
from zkv.lab.sim.workload import ClientWorkload
from zkv.testing.checkers.history import Call


def check_loads(
    world: World,
    loads: Sequence[ClientWorkload],
    clients: Sequence[SimClient],
    calls: Sequence[Call],
    wait_us: int,
    *,
    nodes: Sequence[SimNode],
) -> list[str]:
    """Run the final check of each kind of load, and return all failures. `clients` are used to read the final state."""
    failures: list[str] = []
    if transfers := [load.transfers for load in loads if load.transfers is not None]:
        failures += check_transfers(world, clients[0], transfers, wait_us)
    if mixed := [load.mixed for load in loads if load.mixed is not None]:
        failures += check_transactions(world, mixed, wait_us)
    if expiring := [load.expiry for load in loads if load.expiry is not None]:
        failures += check_expiry(world, clients[0], expiring, wait_us)
    if queues := [load.queue for load in loads if load.queue is not None]:
        failures += check_queues(world, clients[0], queues, wait_us)
    if caches := [load.cache for load in loads if load.cache is not None]:
        failures += check_quotas(world, clients[0], caches, wait_us)
    if large := [load.large for load in loads if load.large is not None]:
        failures += check_large_values(world, large, nodes, wait_us)
    consumers = [load.consumer for load in loads if load.consumer is not None]
    return failures + check_changefeeds(world, clients, consumers, calls)
