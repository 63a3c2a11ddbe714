"""Checks the coordinator's gathering of leaders on one node of a machine (rule 59).

Leaders gather only within a machine, they stay for the hold time, and the balancer does not work against that.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from zkv import limits
from zkv.core.coordinator.placement_driver import PlacementDriver
from zkv.core.coordinator.schedulers.leader_gathering import Homes
from zkv.core.protocol.messages import TransferLeader
from zkv.ids import NodeId
from zkv.lab.sim.environment.world import InvariantViolation


@dataclass(slots=True)
class _Term:
    """What one coordinator has decided since it began to lead."""

    homes: Homes = field(default_factory=dict)
    order: tuple[NodeId, TransferLeader] | None = None
    since_ms: dict[int, int] = field(default_factory=dict)  # by machine: when its leaders began to gather


class GatheringChecker:
    """Checks a leading coordinator after each turn. `machine_of` returns the machine of a node."""

    def __init__(self, machine_of: Callable[[str], int | None]) -> None:
        self._machine_of = machine_of
        self._terms: dict[tuple[str, int, int], _Term] = {}

    def check(self, key: tuple[str, int, int], driver: PlacementDriver) -> None:
        """Raise InvariantViolation if a leading coordinator's latest decisions break a rule of gathering.

        Leaders must gather within one machine and stay for the hold time, and the balancer must not work against that.
        `key` has the coordinator's name, its number of starts and its term.
        """
        term, homes = self._terms.get(key), driver.gathering.homes
        if term is None:
            term = self._terms[key] = _Term(order=driver.leader_scheduler.last_order)
        if homes is not term.homes:
            term.homes = homes
            for home, others in homes.items():
                if {self._machine_of(node) for node in others} != {self._machine_of(home)}:
                    raise InvariantViolation(f"leaders of another machine gather on {home}: {sorted(others)}")
        self._check_hold(term, driver)
        order = driver.leader_scheduler.last_order
        if order is not None and order is not term.order:
            term.order = order
            _check_balancer(order[1], driver)

    def _check_hold(self, term: _Term, driver: PlacementDriver) -> None:
        now_ms, gathering = driver.liveness.now_ms, driver.gathering
        states = gathering.states()
        for machine, since_ms in term.since_ms.items():
            if states.get(machine) is False and now_ms - since_ms < limits.GATHER_HOLD_MS:
                raise InvariantViolation(f"leaders spread {now_ms - since_ms} ms after they began to gather")
        term.since_ms = {machine: term.since_ms.get(machine, now_ms) for machine, state in states.items() if state}


def _check_balancer(order: TransferLeader, driver: PlacementDriver) -> None:
    info = driver.state.map.shards.get(order.shard)
    allowed = driver.leader_scheduler.preferences.allowed(info) if info is not None else []
    if allowed and all(voter.replica != order.target for voter in allowed):
        raise InvariantViolation(f"the balancer moves the leader of shard {order.shard} to a node that should not lead")
