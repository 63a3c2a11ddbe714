"""Adds, stops, kills and starts the nodes of a running `zkv up`."""

import signal
from collections.abc import Collection, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from zkv.core.protocol.addresses import PORT_MAX
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState
from zkv.errors import NotPossible
from zkv.local.cluster import HOST, LocalCluster
from zkv.local.orders import Action, Done, Order
from zkv.local.ports import is_free
from zkv.local.procfile import Processes
from zkv.server.restarter import KILL_CHILD

NODES_MAX: Final = 7  # an eighth node would get the port of HTTP
_ADDED_FILE: Final = "up.nodes"
_STOP_S: Final = 15.0


def added_nodes(data: Path) -> tuple[int, ...]:
    """The numbers of the nodes that `zkv up add` has added in earlier runs."""
    path = data / _ADDED_FILE
    words = path.read_text().split() if path.is_file() else []
    return tuple(number for number in range(1, NODES_MAX + 1) if str(number) in words)


def forget_removed_nodes(data: Path, shard_map: MapSnapshot, exited: Collection[str]) -> None:
    """Keep later runs from starting the added nodes that have exited and are no members of the cluster."""
    members = {node.node for node in shard_map.nodes if node.admin_state != NodeAdminState.REMOVED}
    removed = set(exited) - members
    _record_added(data, [number for number in added_nodes(data) if f"node{number}" not in removed])


def _record_added(data: Path, numbers: Iterable[int]) -> None:
    (data / _ADDED_FILE).write_text(" ".join(map(str, numbers)))


class LocalNodes:
    """Executes the orders of `zkv up add`, `stop`, `kill` and `start` on the processes of a running `zkv up`.

    `course_port` is the port at which the gateway serves the course's routes for node1, or 0 if it serves none.
    """

    def __init__(self, cluster: LocalCluster, data: Path, processes: Processes, course_port: int) -> None:
        self._cluster = cluster
        self._data = data
        self._processes = processes
        self._course_port = course_port

    def execute(self, order: Order) -> Done:
        """Add, start, stop or kill a node as ordered, and return its name and the addresses for the reply.

        Nothing changes if the process is in the wanted state. Raises NotPossible for an unknown node, or one that does
        not end.
        """
        name = self._add() if order.action is Action.ADD else order.node
        if name not in self._cluster.nodes:
            advice = f"there are {', '.join(self._cluster.nodes)}; `zkv up add` adds one"
            raise NotPossible(f"`zkv up` has no node {name!r}", advice=advice)
        was_running = False
        if order.action in (Action.ADD, Action.START):
            was_running = not self._processes.start(name, self._cluster.commands(self._data)[name])
        elif not self._processes.stop(name, KILL_CHILD if order.action is Action.KILL else signal.SIGTERM, _STOP_S):
            raise NotPossible(f"{name} has not ended within {_STOP_S:g} s", advice=f"run `zkv up kill {name}`")
        coordinators = [f"{HOST}:{port}" for port in self._cluster.coordinators.values()]
        course_port = self._course_port and self._course_port + int(name.removeprefix("node")) - 1
        return Done(name, coordinators, course_port, was_running)

    def _add(self) -> str:
        """Choose a name for a further node, record it in `up.nodes`, and return it. Raises NotPossible.

        It is the first node whose port and directory are unused, because `zkv node` can have taken them.
        """
        for number in range(1, NODES_MAX + 1):
            name, grown = f"node{number}", replace(self._cluster, added=(*self._cluster.added, number))
            port = grown.nodes[name]
            if name in self._cluster.nodes or (self._data / name).exists() or port > PORT_MAX or not is_free(port):
                continue
            _record_added(self._data, grown.added)
            self._cluster = grown
            return name
        what = f"each of node1 to node{NODES_MAX} exists, or its port is in use"
        raise NotPossible(what, advice="start further nodes with `zkv node`")
