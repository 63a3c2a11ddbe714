"""Kill one of the nodes that join a single-node cluster, for good. Tables must still get all their replicas."""

from collections.abc import Callable
from random import Random

from zkv.core.shardmap.messages import NodeState
from zkv.lab.sim.environment.world import SECOND
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.node import SimNode

_SHARE = 0.6  # the share of the runs that start with a single node
_REGISTER_US = 5 * SECOND  # by then all nodes have registered, and a failed one is marked down


def kills_joining_node(rng: Random, without: tuple[str, ...]) -> bool:
    """Whether a seed that starts with a single node also kills a joining node.

    A plan can leave this out as "a newcomer's death".
    """
    return "a newcomer's death" not in without and rng.random() < _SHARE


def kill_joining_node(cluster: Cluster, rng: Random, join: Callable[[], SimNode]) -> None:
    """Wait until all nodes are in the map, kill one joining node without data for good, and add another by `join`.

    If every joining node has data by then, nothing happens.
    """
    world, joining = cluster.world, cluster.nodes[1:]

    def states() -> list[NodeState]:
        return [info.state for info in cluster.coordinator.core.state.map.nodes.values()]

    world.run(world.now_us + _REGISTER_US, lambda: len(states()) > len(joining))
    empty = [node for node in joining if all(own.machine is None for own in node.host.hosted.values())]
    if not empty:
        return
    victim = rng.choice(empty)
    victim.kill()
    cluster.remove_node(victim)
    world.log(f"{victim.name} has joined and is killed for good")
    world.run(world.now_us + _REGISTER_US, lambda: NodeState.DOWN in states())
    world.run(world.now_us + rng.choice([0, 3, 10]) * SECOND)
    join()
