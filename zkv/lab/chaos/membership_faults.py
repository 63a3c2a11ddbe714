"""Planned membership changes under load: nodes join and leave, and the verdict expects no failures.

Each fault begins and ends with the original nodes. One spare node exists only in between (docs/operate/cluster.md).
"""

import time
from collections.abc import Callable

import zkv
from zkv.core.client import admin
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NotPossible
from zkv.exit_codes import Exit
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.fault_context import FaultContext

_MOVED_S = 180.0  # the time limit of one step; a drain has it for each replica, because a long run makes many shards
_MapCondition = Callable[[ShardMap], bool]


def add_and_drain_node(context: FaultContext) -> None:
    """A node joins, receives replicas, is drained, stops and is removed."""
    _join(context)
    context.sleep(0.0, 2.0)
    _leave(context)


def drain_and_restart(context: FaultContext) -> None:
    """Drain a node, restart it while it is empty, and undrain it. A spare node joins before and leaves afterwards."""
    _join(context)
    name = context.random_node(except_for=context.spare)
    _drain(context, name)
    _terminate(context, name)
    context.sleep(0.0, 1.0)
    context.cluster.start(name)
    _change_node(context, name, "undrain")
    _leave(context)


def remove_dead(context: FaultContext) -> None:
    """Add a spare node, and kill another node and discard its data directory.

    The lost node is removed, its replicas are rebuilt on the others, and it rejoins with an empty data directory. Then
    the spare node leaves again.
    """
    _join(context)
    name = context.random_node(except_for=context.spare)
    context.cluster.kill(name)
    context.log(f"kill -9 of {name}, for good")
    context.reset_data_dir(name)
    _wait_for_map(context, lambda shard_map: not _is_up(shard_map, name), f"{name} is marked down")
    _change_node(context, name, "remove")
    _wait_for_map(
        context, lambda shard_map: name not in shard_map.nodes, f"{name} is rebuilt on other nodes and removed"
    )
    context.cluster.start(name)
    _wait_for_map(context, lambda shard_map: _is_up(shard_map, name), f"{name} rejoins")
    _leave(context)


def _join(context: FaultContext) -> None:
    """Start the spare node, and wait until it has a replica and the cluster is healthy."""
    spare = context.spare
    context.cluster.start(spare)
    context.log(f"{spare} joins")
    _wait_for_map(context, lambda shard_map: _replica_count(shard_map, spare) > 0, f"{spare} receives replicas")
    context.wait_until_healthy()


def _leave(context: FaultContext) -> None:
    """Drain the spare node, stop it, and remove it with its data directory."""
    spare = context.spare
    _drain(context, spare)
    _terminate(context, spare)
    _change_node(context, spare, "remove")
    _wait_for_map(context, lambda shard_map: spare not in shard_map.nodes, f"{spare} is removed from the map")
    context.reset_data_dir(spare)
    context.cluster.forget(spare)


def _drain(context: FaultContext, name: str) -> None:
    _change_node(context, name, "drain")
    counts: list[int] = []  # the node's replica counts so far, each lower than the one before

    def has_fewer(shard_map: ShardMap) -> bool:
        count = _replica_count(shard_map, name)
        if counts and count >= counts[-1]:
            return False
        counts.append(count)
        return True

    while not counts or counts[-1]:
        _wait_for_map(context, has_fewer, f"{name} loses a further replica")


def _terminate(context: FaultContext, name: str) -> None:
    status = context.cluster.terminate(name)
    if status != Exit.OK:
        raise ChaosFailed(f"{name}, which has no replicas, ended with exit status {status} after SIGTERM")
    context.log(f"{name} stopped by SIGTERM")


def _change_node(context: FaultContext, name: str, action: str) -> None:
    """Ask the coordinator for `action` on the node, such as "drain", and repeat that while it is refused.

    A slow node can be marked down for a moment, which causes a refusal. After the time limit, the refusal is raised.
    """
    context.log(f"{action} {name}")
    end = time.monotonic() + _MOVED_S
    while refusal := _refusal(context, name, action):
        if time.monotonic() > end:
            raise refusal
        context.log(f"retried after: {refusal.what}")
        context.sleep(1.0, 1.0)


def _refusal(context: FaultContext, name: str, action: str) -> NotPossible | None:
    """Ask for `action` on the node. Return None on success, or the error if it was refused; raise other errors."""
    try:
        context.ask(admin.change_node(name, action))
    except NotPossible as error:
        if error.effect != "none":
            raise
        return error
    return None


def _wait_for_map(context: FaultContext, condition: _MapCondition, what: str) -> None:
    def holds(client: zkv.Client) -> bool:
        return condition(ShardMap(client.shard_map()))

    context.wait_until(holds, what, _MOVED_S)


def _is_up(shard_map: ShardMap, name: str) -> bool:
    return any(node.node == name and node.state is NodeState.UP for node in shard_map.nodes.values())


def _replica_count(shard_map: ShardMap, name: str) -> int:
    members = (info.membership for info in shard_map.shards.values())
    return sum(own.node == name for group in members for own in (*group.voters, *group.learners))
