"""Checks whether a cluster serves, and whether it is healthy.

In a healthy cluster every node is up, and every shard has all its replicas, caught up.
"""

import zkv
from zkv.core.coordinator.status import below_replica_count
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError

_PROBE_KEYS = 500  # number of keys to try; one batch can read all of them


def serves(client: zkv.Client) -> bool:
    """Whether every shard of `default` has a leader and answers linearizable reads, and a put succeeds.

    The check writes and deletes one probe key. A shard without any of the probe keys is not read. That happens in a
    range table, or with hundreds of shards. If the table was dropped, only the leaders in the shard map are checked.
    """
    shard_map = ShardMap(client.shard_map())
    default = shard_map.table("default")
    if default is None:
        has_leaders = all(shard.leader_member() is not None for shard in shard_map.shards.values())
        return has_leaders and _had_table(client)
    wanted = shard_map.shards_of(default.table)
    if not wanted or any(shard.leader_member() is None for shard in wanted):
        return False
    probes: dict[int, bytes] = {}
    for number in range(_PROBE_KEYS):
        key = b"zkv-testing-probe-%d" % number
        owner = shard_map.locate(default.table, partition_key(default.partitioner, key))
        if owner is not None:
            probes.setdefault(owner.shard, key)
    try:
        client.mget(probes.values())
        for key in list(probes.values())[:1]:
            client.put(key, b"")
            client.delete(key)
    except ZkvError:
        return False
    return True


def _had_table(client: zkv.Client) -> bool:
    """Whether the cluster ever had a table. Without one, it is either still starting or its tables were dropped."""
    try:
        statuses = client.status().values()
    except ZkvError:
        return False
    return any(statistics.get("tables_made") for statistics in statuses if statistics is not None)


def unhealthy_reason(client: zkv.Client, *, lag_max: int = 0) -> str:
    """A sentence about the first problem, or "" if the cluster is healthy.

    `lag_max`: how many log entries the replicas of a shard may differ by. Under load they always differ. Raises
    ZkvError if no process answers.
    """
    shard_map = ShardMap(client.shard_map())
    down = [name for name, node in shard_map.nodes.items() if node.state is not NodeState.UP]
    if down:
        return f"{', '.join(sorted(down))} is down"
    below = below_replica_count(shard_map)
    if below:
        return f"shards {below} are below their replica count"
    statistics = client.status()
    for shard in shard_map.shards.values():
        if shard.state is not ShardState.ACTIVE:
            return f"shard {shard.shard} is {shard.state.name.lower()}"
        problem = _shard_problem(shard, statistics, lag_max)
        if problem:
            return f"shard {shard.shard}: {problem}"
    return ""


def _shard_problem(shard: ShardDescriptor, statistics: dict[str, dict[str, object] | None], lag_max: int) -> str:
    if shard.leader_member() is None:
        return "no leader"
    if shard.membership.learners:
        return f"{shard.membership.learners[0].node} is still a learner"
    applied: list[int] = []
    for member in shard.membership.voters:
        shards = (statistics.get(member.node) or {}).get("shards")
        status = shards.get(str(shard.shard)) if isinstance(shards, dict) else None
        if status is None or status["replica"] != member.replica:
            return f"{member.node} does not report its replica"
        applied.append(status["applied"])
    lag = max(applied) - min(applied)
    return f"its replicas are {lag} entries apart" if lag > lag_max else ""
