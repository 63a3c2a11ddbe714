"""All faults that a run can inject. Each is a function that takes a healthy cluster and returns when it can recover.

A fault logs what it does, and undoes it before it returns. The run then waits until the cluster is healthy.
"""

from collections.abc import Callable

from zkv import limits
from zkv.exit_codes import Exit
from zkv.lab.chaos import drop_faults, log_damage, membership_faults, split_merge_faults
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.fault_context import FaultContext
from zkv.lab.chaos.fault_kinds import FAULTS
from zkv.lab.chaos.garbage import Garbage
from zkv.lab.chaos.keys import HASH, RANGE
from zkv.lab.chaos.small_disk import SmallDisk
from zkv.lab.sim.environment.network import both_ways
from zkv.testing.links.network import CLIENTS, Link, Network

_LEASE_S = limits.LEASE_MS / 1_000


def kill_node(context: FaultContext) -> None:
    """Kill a random node with SIGKILL, and restart it within 4 seconds."""
    _kill(context, context.random_node())


def kill_leader(context: FaultContext) -> None:
    """Kill the node that leads a random shard of the load with SIGKILL, and restart it within 4 seconds."""
    _kill(context, _shard_leader(context))


def kill_coordinator(context: FaultContext) -> None:
    """Kill a coordinator with SIGKILL, and restart it within 4 seconds."""
    _kill(context, context.random_coordinator())


def kill_all(context: FaultContext) -> None:
    """Kill all running processes of the cluster with SIGKILL, and restart them in random order."""
    names = context.cluster.running()
    context.log("kill -9 of all processes")
    for name in names:
        context.cluster.kill(name)
    context.sleep(0.0, 1.0)
    context.rng.shuffle(names)
    context.cluster.start(*names)


def pause_node(context: FaultContext) -> None:
    """Stop a random node with SIGSTOP for longer than a lease, and then let it continue."""
    _pause(context, context.random_node())


def pause_holder(context: FaultContext) -> None:
    """Stop a load process that has a read cache with SIGSTOP for longer than its leases, then let it continue."""
    with context.load.holder_paused(context.rng) as name:
        context.log(f"SIGSTOP of the load process {name}")
        context.sleep(2 * _LEASE_S, 4 * _LEASE_S)


def pause_leader(context: FaultContext) -> None:
    """Stop the leader of a random shard of the load with SIGSTOP for longer than a lease, then let it continue."""
    _pause(context, _shard_leader(context))


def pause_coordinator(context: FaultContext) -> None:
    """Stop a coordinator with SIGSTOP for longer than a lease, and then let it continue."""
    _pause(context, context.random_coordinator())


def kill_gateway(context: FaultContext) -> None:
    """Kill a random gateway with SIGKILL, and restart it within 4 seconds."""
    _kill(context, context.random_gateway())


def pause_gateway(context: FaultContext) -> None:
    """Stop a random gateway with SIGSTOP for a while, and then let it continue.

    It then resumes commands that their clients have meanwhile sent to another gateway.
    """
    _pause(context, context.random_gateway())


def restart_gateway(context: FaultContext) -> None:
    """Stop a random gateway with SIGTERM, and restart it. Raises ChaosFailed unless its exit status is 0."""
    _restart(context, context.random_gateway())


def restart(context: FaultContext) -> None:
    """Stop a random node or coordinator with SIGTERM, and restart it on the same data directory.

    Raises ChaosFailed unless its exit status is 0.
    """
    _restart(context, context.rng.choice([*context.nodes(), context.random_coordinator()]))


def _restart(context: FaultContext, name: str) -> None:
    status = context.cluster.terminate(name)
    if status != Exit.OK:
        raise ChaosFailed(f"{name} ended with exit status {status} after SIGTERM")
    context.log(f"{name} stopped by SIGTERM")
    context.sleep(0.0, 2.0)
    context.cluster.start(name)


def torn_log(context: FaultContext) -> None:
    """Kill a random node, append a half-written record to its log, and restart it. It must recover without help."""
    name = context.random_node()
    context.cluster.kill(name)
    torn = log_damage.tear(context.cluster.folder_of(name) / "log", context.rng)
    context.log(f"kill -9 of {name}, leaving {torn}")
    context.sleep(0.0, 2.0)
    context.cluster.start(name)


def flipped_log(context: FaultContext) -> None:
    """Kill a random node, flip a bit in its log, and raise ChaosFailed unless it then refuses to start.

    Afterwards the node rejoins with an empty data directory.
    """
    name = context.random_node()
    context.cluster.kill(name)
    flipped = log_damage.flip(context.cluster.folder_of(name) / "log", context.rng)
    context.log(f"kill -9 of {name}; flipped {flipped}")
    status = context.cluster.start_to_end(name)
    if status != Exit.STORAGE:
        ended = "it serves" if status is None else f"it ended with exit status {status}"
        raise ChaosFailed(f"{name} must refuse its log after a flip of {flipped} (exit status {Exit.STORAGE}): {ended}")
    context.log(f"{name} refused its data directory with exit status {status}; it rejoins with an empty one")
    context.reset_data_dir(name)
    context.cluster.start(name)


def lost_disk(context: FaultContext) -> None:
    """Kill a random node with SIGKILL, and restart it with an empty data directory."""
    name = context.random_node()
    context.cluster.kill(name)
    context.log(f"kill -9 of {name}, which loses its data directory")
    context.reset_data_dir(name)
    context.sleep(0.0, 2.0)
    context.cluster.start(name)


def full_disk(context: FaultContext) -> None:
    """Fill a node's disk for a few seconds, either past the threshold for refused writes or completely.

    The node must report the full disk, and later the free space. It may also exit, and is then restarted.
    """
    disk = context.disk
    assert isinstance(disk, SmallDisk), "not scheduled without it"
    leave = context.rng.choice((0, limits.DISK_RESERVE_BYTES // 2))
    with context.exit_allowed(disk.node, Exit.FAILED), disk.filled(leave) as written:
        context.log(f"the disk of {disk.node} is filled with {written >> 20} MiB; {leave >> 20} MiB are free")
        context.wait_until_reported(disk.node, "disk_full", True)
        context.sleep(2.0, 5.0)
    context.wait_until_reported(disk.node, "disk_full", False)
    context.log(f"{disk.node} has free space again")


def cut_node(context: FaultContext) -> None:
    """Isolate a random node for a while: from all processes, or from the cluster but not from clients."""
    name, others = _node_and_others(context)
    if context.rng.random() < 0.5:
        others.remove(CLIENTS)
    _cut(context, both_ways(name, others), f"{name} and {_describe(others)}")


def cut_leader(context: FaultContext) -> None:
    """Isolate the leader of a random shard from the cluster for a while. Clients still reach it."""
    name = _shard_leader(context)
    others = [other for other in context.cluster.names if other != name]
    _cut(context, both_ways(name, others), f"{name} and {_describe(others)}")


def cut_coordinator(context: FaultContext) -> None:
    """Isolate a coordinator from the cluster and from the clients for a while."""
    name = context.random_coordinator()
    others = [CLIENTS, *(other for other in context.cluster.names if other != name)]
    _cut(context, both_ways(name, others), f"{name} and all processes")


def cut_one_way(context: FaultContext) -> None:
    """Block either all messages from a random node or all messages to it, for a while."""
    name, others = _node_and_others(context)
    if context.rng.random() < 0.5:
        _cut(context, [(name, other) for other in others], f"all messages from {name}")
    else:
        _cut(context, [(other, name) for other in others], f"all messages to {name}")


def cut_pair(context: FaultContext) -> None:
    """Cut the link between two random processes of the cluster for a while. All other links work."""
    one, other = context.rng.sample(context.cluster.names, 2)
    _cut(context, both_ways(one, [other]), f"{one} and {other}")


def slow_link(context: FaultContext) -> None:
    """Slow down all links of a random node for 2 to 5 seconds."""
    name, network = context.random_node(), _network(context)
    try:
        context.log(f"the links of {name} are slow: {network.slow(name)}")
        context.sleep(2.0, 5.0)
    finally:
        network.heal()


def garbage(context: FaultContext) -> None:
    """External connections send garbage to every port.

    The garbage consists of random bytes, partial handshakes, oversized frames, and truncated or corrupted messages.
    """
    with Garbage(context.target.ports, context.rng.randrange(1 << 30)) as senders:
        context.sleep(2.0, 5.0)
    context.log(f"{senders.connections} connections with garbage, {senders.bytes:,} bytes")


INJECTORS: dict[str, Callable[[FaultContext], None]] = {
    "kill-node": kill_node,
    "kill-leader": kill_leader,
    "kill-coordinator": kill_coordinator,
    "kill-all": kill_all,
    "pause-node": pause_node,
    "pause-leader": pause_leader,
    "pause-coordinator": pause_coordinator,
    "pause-holder": pause_holder,
    "restart": restart,
    "kill-gateway": kill_gateway,
    "pause-gateway": pause_gateway,
    "restart-gateway": restart_gateway,
    "torn-log": torn_log,
    "flipped-log": flipped_log,
    "lost-disk": lost_disk,
    "full-disk": full_disk,
    "join-and-drain": membership_faults.add_and_drain_node,
    "drain-other": membership_faults.drain_and_restart,
    "remove-dead": membership_faults.remove_dead,
    "split-and-merge": split_merge_faults.split_and_merge,
    "kill-amid-split": split_merge_faults.kill_amid_split,
    "kill-amid-merge": split_merge_faults.kill_amid_merge,
    "drop-table": drop_faults.drop_table,
    "drop-after-kill": drop_faults.drop_after_kill,
    "drop-while-down": drop_faults.drop_while_down,
    "cut-node": cut_node,
    "cut-leader": cut_leader,
    "cut-coordinator": cut_coordinator,
    "cut-one-way": cut_one_way,
    "cut-pair": cut_pair,
    "slow-link": slow_link,
    "garbage": garbage,
}
assert INJECTORS.keys() == FAULTS.keys()


def _shard_leader(context: FaultContext) -> str:
    return context.random_leader(context.rng.choice((HASH, RANGE)))


def _kill(context: FaultContext, name: str) -> None:
    context.cluster.kill(name)
    context.log(f"kill -9 of {name}")
    context.sleep(0.0, 4.0)
    context.cluster.start(name)


def _pause(context: FaultContext, name: str) -> None:
    context.cluster.pause(name)
    context.log(f"SIGSTOP of {name}")
    try:
        context.sleep(2 * _LEASE_S, 10 * _LEASE_S)
    finally:
        context.cluster.resume(name)


def _cut(context: FaultContext, links: list[Link], what: str) -> None:
    network = _network(context)
    context.log(f"cut: {what}")
    try:
        network.cut(links)
        context.sleep(2.0, 6.0)
    finally:
        network.heal()


def _network(context: FaultContext) -> Network:
    assert context.network is not None, "not scheduled without it"
    return context.network


def _node_and_others(context: FaultContext) -> tuple[str, list[str]]:
    name = context.random_node()
    return name, [CLIENTS, *(other for other in context.cluster.names if other != name)]


def _describe(names: list[str]) -> str:
    return "all processes" if CLIENTS in names else "the rest of the cluster"
