"""Log lines of the leading coordinator for committed map commands."""

from collections.abc import Callable
from typing import Final

from zkv.core.coordinator.nodes.registry import describe_node_change, is_marked_down
from zkv.core.coordinator.state.merge_plan import describe_merge
from zkv.core.coordinator.state.replace_plan import describe_plan
from zkv.core.coordinator.state.split_plan import describe_split
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand
from zkv.core.log_lines import warning
from zkv.core.shardmap.messages import NodeInfo

EVENTS_MAX: Final = 1_000  # log lines kept until the caller drains them; the oldest are dropped first


class EventLog:
    """Log lines since the last `drain`. A line equal to the last one of the same plan is not repeated."""

    def __init__(self, state: CoordinatorState, describe_unreachable: Callable[[NodeInfo], str]) -> None:
        self._describe_unreachable = describe_unreachable
        self._lines: list[str] = []
        self.reset(state)

    def reset(self, state: CoordinatorState) -> None:
        """Take the nodes and plans of a replaced state as the basis for later lines, without logging them."""
        self._nodes = dict(state.map.nodes)
        self._plans = {number: describe_plan(plan) for number, plan in state.operators.items()}

    def drain(self) -> list[str]:
        """Return the collected lines and clear them."""
        lines, self._lines = self._lines, []
        return lines

    def record(self, command: MapCommand) -> None:
        """Add the lines of a command that took effect.

        The first command of a cluster gets no lines, because it may contain a whole recovered map.
        """
        if command.cluster:
            self._nodes = {node.node: node for node in command.delta.nodes}
            return
        self._lines += [f"node {dropped} left the cluster" for dropped in command.delta.dropped_nodes]
        for node in command.delta.nodes:
            before = self._nodes.get(node.node)
            reason = self._describe_unreachable(node) if is_marked_down(before, node) else ""
            line = warning(f"{reason}, and is marked down") if reason else describe_node_change(before, node)
            self._lines.append(line)
            self._nodes[node.node] = node
        for plan in command.operators:
            line = describe_plan(plan)
            if self._plans.get(plan.id) != line:
                self._lines.append(line)
            self._plans[plan.id] = line
        self._lines += map(describe_split, command.splits)
        self._lines += map(describe_merge, command.merges)
        for done in command.finished:
            self._plans.pop(done, None)
        del self._lines[:-EVENTS_MAX]
