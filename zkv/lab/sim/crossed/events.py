"""The events of crossed runs that can hit any table. Each event repairs its own faults, so the cluster can recover."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

from zkv import limits
from zkv.core.client import admin
from zkv.core.client.steps import Pause, Steps
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.descriptor import leader_of, members_of
from zkv.core.shardmap.slots import key_at
from zkv.errors import NoSuchTable
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.restores import restore
from zkv.lab.sim.crossed.scene import Cause, Event, Scene, persist
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.processes.node import SimNode

CUT_NETWORK: Final = "cut network"  # only in the loads that add it
_CUT_S: Final = (0.3, 1.0, 2.0)
_SHARDS_MAX: Final = 4  # a table with so many shards is not split
_DOWN_S: Final = (0.05, 0.3, 1.0)
_LONG_DOWN_S: Final = 7.0  # longer than the time-outs of transactions, leases and requests
_LONG_SHARE: Final = 0.25  # the share of the outages that last `_LONG_DOWN_S`
_EFFECT_S: Final = 1.5  # an event that has not taken effect by then does not count
_LAST_EVICTIONS_S: Final = 0.2


def split(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Split the shard at a key of the load, unless it has no such key or its table already has four shards."""
    keys = [key for key in scene.tables[shard.table].split_keys if shard.has(Place(shard.table, key))]
    if keys and len(scene.shards(Place(shard.table))) < _SHARDS_MAX:
        with scene.coverage.occurring(matrix.SPLIT, [shard]) as occurrence:
            yield admin.split_table(shard.table, rng.choice(keys))
            info = scene.map.shards.get(shard.info.shard)
            occurrence.took_effect = info is not None and info.end != shard.info.end


def merge(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Merge the shard with a random neighbour, if it has one. A table with one shard is split first, if possible."""
    if len(scene.shards(Place(shard.table))) == 1:
        yield from split(scene, shard, rng)
    shards = scene.shards(Place(shard.table))
    pairs = [shards[place : place + 2] for place in range(len(shards) - 1)]
    if pairs := [pair for pair in pairs if shard.info.shard in [member.info.shard for member in pair]]:
        pair = rng.choice(pairs)
        with scene.coverage.occurring(matrix.MERGE, pair) as occurrence:
            yield admin.merge_shards(shard.table, key_at(pair[1].info))
            occurrence.took_effect = True


def move(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Move a replica of the shard, often the leader's, to a live node without one. Do nothing without such a node."""
    voters = _voters(scene, shard)
    others = [node for node in scene.cluster.alive() if node not in voters]
    if not others or not voters:
        return
    source, target = rng.choice([*voters, *_leaders(scene, shard)]), rng.choice(others)
    with scene.coverage.occurring(matrix.MOVE, [shard]) as occurrence:
        yield admin.move_replica(shard.info.shard, source.name, target.name)
        occurrence.took_effect = yield from scene.until(lambda: target in _voters(scene, shard), _EFFECT_S)


def change_leader(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Transfer the shard's leadership to a follower, or, more often, kill its leader for a short outage."""
    leaders = _leaders(scene, shard)
    followers = [node for node in _voters(scene, shard) if node not in leaders]
    if followers and rng.random() < 0.3:
        with scene.coverage.occurring(matrix.LEADER_CHANGE, [shard]) as occurrence:
            yield admin.transfer_leadership(shard.info.shard, rng.choice(followers).name)
            occurrence.took_effect = True
    elif any(node.alive for node in leaders):
        scene.coverage.strike(matrix.LEADER_CHANGE, [shard])
        yield from outage(scene, leaders, rng, rng.choice(_DOWN_S))


def change_election_time(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Raise the election timeout, cut the shard's leader off from the servers, and lower the timeout again.

    Followers may miss both changes, or restart while the leader relies on their promises.
    """
    cluster, leaders = scene.cluster, _leaders(scene, shard)
    coordinators = [one.name for one in cluster.coordinators]
    followers = [node for node in _voters(scene, shard) if node not in leaders]
    uninformed = followers[: rng.choice([0, 0, 1, 2])]
    links = [link for node in uninformed for link in both_ways(node.name, coordinators)]
    with scene.coverage.occurring(matrix.ELECTION_TIME, [shard]) as occurrence:
        try:
            cluster.network.cut(links, "drop")
            yield from persist(partial(admin.set_election_time, rng.choice([2, 3])))
            yield Pause(rng.choice([0.3, 1.0, 1.0]))
            for leader in leaders:
                links += both_ways(leader.name, [*coordinators, *[node.name for node in cluster.nodes]])
            cluster.network.cut(links, "drop")
            yield from persist(partial(admin.set_election_time, limits.ELECTION_MS_MIN / 1_000))
            if rng.random() < 0.5:
                yield from outage(scene, followers, rng, _DOWN_S[0])
            yield Pause(rng.choice([2.0, 4.0]))
        finally:
            cluster.network.repair(links)
        occurrence.took_effect = True


def cut_off_leader(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Cut the shard's leader off from the other servers, or from the clients, for a while."""
    cluster = scene.cluster
    others = rng.choice([[server.name for server in cluster.servers()], cluster.clients])
    links = [link for leader in _leaders(scene, shard) for link in both_ways(leader.name, others)]
    with scene.coverage.occurring(CUT_NETWORK, [shard]) as occurrence:
        cluster.network.cut(links, "drop")
        yield Pause(rng.choice(_CUT_S))
        cluster.network.repair(links)
        occurrence.took_effect = bool(links)


def lose_majority(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Kill the shard's leader and so many followers that no majority is left, and restart them after a while."""
    voters, leaders = _voters(scene, shard), _leaders(scene, shard)
    followers = [node for node in voters if node not in leaders]
    victims = [*leaders, *rng.sample(followers, len(followers))][: (len(voters) + 1) // 2]
    if any(node.alive for node in victims):
        scene.coverage.strike(matrix.MAJORITY_OUTAGE, [shard])
        yield from outage(scene, victims, rng, _draw_down_s(rng))


def lose_all(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Kill all nodes, and each coordinator with a probability of one half. Restart them after a while."""
    del shard
    scene.coverage.strike(matrix.TOTAL_OUTAGE, [own for name in scene.tables for own in scene.shards(Place(name))])
    coordinators = [process for process in scene.cluster.coordinators if process.alive and rng.random() < 0.5]
    for coordinator in coordinators:
        coordinator.kill(power=True)
    yield from outage(scene, scene.cluster.nodes, rng, _draw_down_s(rng))
    for coordinator in coordinators:
        scene.cluster.restart(coordinator)


def fill_disks(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Fill the disk of the leader, or those of all voters, for up to a second: past the reserve, or completely."""
    directories = [node.machine.data_dir for node in rng.choice([_leaders(scene, shard), _voters(scene, shard)])]
    with scene.coverage.occurring(matrix.FULL_DISK, [shard]) as occurrence:
        for directory in directories:
            directory.is_below_reserve, directory.disk.full = True, rng.random() < 0.5
        yield Pause(rng.choice(_DOWN_S))
        for directory in directories:
            directory.is_below_reserve = directory.disk.full = False
        occurrence.took_effect = bool(directories)


def damage_rows(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Make a range of a voter's engine unreadable, and restart its node. It may crash again during the repair.

    Each shard keeps a sound majority: no other node may lack rows, and all shards of this one have three replicas.
    """
    scarce = [info for info in scene.map.shards.values() if scene.map.tables[info.table].replicas < 3]
    spared = {member.node for info in scarce for member in members_of(info)}
    voters = [one for one in (*_voters(scene, shard), *_leaders(scene, shard)) if one.alive and one.name not in spared]
    if not voters:
        return
    node = rng.choice(voters)
    hosted = node.host.hosted.get(shard.info.shard)
    if hosted is None or any(_lacks_rows(other) for other in scene.cluster.nodes if other is not node):
        return
    keys = [b"", *[key for key, _ in node.store.engine.scan(b"", b"~")], b"~"]
    first, kind = rng.randrange(len(keys) - 1), rng.choice(b"adeikmnpst")
    block = (keys[first], keys[min(first + rng.choice([1, 10, 100]), len(keys) - 1)])
    own = hosted.machine.owned_ranges() if hosted.machine is not None else []
    lost = rng.choice([*own, *own, block, block, (bytes([kind]), bytes([kind + 1])), (b"", rng.choice(keys[1:]))])
    node.machine.data_dir.unreadable = [lost]
    scene.world.log(f"{node.name}: its rows from {lost[0]!r} to {lost[1]!r} are damaged")
    scene.coverage.strike(matrix.DAMAGED_ROWS, [shard])
    yield from outage(scene, [node], rng, rng.choice(_DOWN_S))
    if rng.random() < 0.5:
        yield Pause(rng.random())
        yield from outage(scene, [node], rng, _DOWN_S[0])


def _lacks_rows(node: SimNode) -> bool:
    return bool(node.machine.data_dir.unreadable) or any(one.machine is None for one in node.host.hosted.values())


def drop(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Drop the table of the shard, unless it is being dropped. Then create it again, unless its users do that."""
    name = shard.table
    if scene.is_dropped(name, scene.now_ns()):
        return
    with scene.coverage.occurring(matrix.DROP, scene.shards(Place(name))) as occurrence:
        loss = scene.begin_loss(name, Cause.DROP)
        with suppress(NoSuchTable):
            yield from persist(partial(admin.drop_table, name))
        loss.ended_ns, occurrence.took_effect = scene.now_ns(), True
    yield Pause(rng.choice([0, 0, 0.2]))
    yield from scene.create_table(name, rng)


def refuse_writes(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Put the shard's table above a quota that refuses writes, for a while.

    In half of the calls, all other tables that allow this event get such a quota too.
    """
    others = [
        name for name, table in scene.tables.items() if name != shard.table and matrix.QUOTA not in table.excluded
    ]
    names = [shard.table, *rng.choice([[], others])]
    quotas = [scene.start(_limit(scene, name, matrix.QUOTA, WhenFull.REFUSE, rng)) for name in names]
    while any(quota.is_running for quota in quotas):
        yield Pause(_DOWN_S[0])


def evict(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Give the shard's table a quota so small that rows are evicted, and remove the quota after a while."""
    when_full = rng.choice([WhenFull.EVICT, WhenFull.EVICT, WhenFull.EVICT_TTL])
    loss = scene.begin_loss(shard.table, Cause.EVICTION if when_full is WhenFull.EVICT else Cause.EVICTION_OF_TTLS)
    yield from _limit(scene, shard.table, matrix.EVICTION, when_full, rng)
    yield Pause(_LAST_EVICTIONS_S)
    if not any(_has_quota(node, shard.table) for node in scene.cluster.nodes):  # also a node that is down
        loss.ended_ns = scene.now_ns()


def _limit(scene: Scene, name: str, event: str, when_full: WhenFull, rng: Random) -> Steps[None]:
    def is_above() -> bool:
        tables = [table for node in scene.cluster.alive() for table in node.node.quotas.tables.values()]
        return any(table.quota.name == name and table.quota.when_full is when_full and table.excess for table in tables)

    with suppress(NoSuchTable):
        yield from persist(partial(admin.set_quota, [name], rng.choice(scene.tables[name].quota_bytes), when_full))
        if (yield from scene.until(is_above, _EFFECT_S)):
            with scene.coverage.occurring(event, scene.shards(Place(name))) as occurrence:
                yield Pause(rng.choice([0.4, 1.0]))
                occurrence.took_effect = True
        yield from persist(partial(admin.set_quota, [name], 0, WhenFull.REFUSE))
    yield from scene.until(lambda: not any(_has_quota(node, name) for node in scene.cluster.alive()), _EFFECT_S)


def _has_quota(node: SimNode, name: str) -> bool:
    return any(table.quota.name == name for table in node.node.quotas.tables.values())


def outage(scene: Scene, nodes: Sequence[SimNode], rng: Random, down_s: float) -> Steps[None]:
    """Kill the nodes, and start them again after `down_s`."""
    victims, power = [node for node in nodes if node.alive], rng.random() < 0.5
    for node in victims:
        node.kill(power=power)
    scene.world.log(f"{', '.join([node.name for node in victims])}: down for {down_s} s")
    yield Pause(down_s)
    while victims := [node for node in victims if not node.alive]:  # a full disk can prevent a start
        for node in victims:
            node.start()
        yield Pause(_DOWN_S[0])


def _draw_down_s(rng: Random) -> float:
    return _LONG_DOWN_S if rng.random() < _LONG_SHARE else rng.choice(_DOWN_S)


def _voters(scene: Scene, shard: Shard) -> list[SimNode]:
    names = [voter.node for voter in scene.map.shards.get(shard.info.shard, shard.info).membership.voters]
    return [node for node in scene.cluster.nodes if node.name in names]


def _leaders(scene: Scene, shard: Shard) -> list[SimNode]:
    """Return the shard's leader as the coordinator knows it, in a list that is empty if there is none."""
    name = leader_of(scene.map.shards.get(shard.info.shard, shard.info))
    return [node for node in scene.cluster.nodes if node.name == name]


EVENTS: Final[dict[str, Event]] = {
    matrix.SPLIT: split,
    matrix.MERGE: merge,
    matrix.MOVE: move,
    matrix.LEADER_CHANGE: change_leader,
    matrix.ELECTION_TIME: change_election_time,
    matrix.DROP: drop,
    matrix.RESTORE: restore,
    matrix.QUOTA: refuse_writes,
    matrix.EVICTION: evict,
    matrix.FULL_DISK: fill_disks,
    matrix.DAMAGED_ROWS: damage_rows,
    matrix.MAJORITY_OUTAGE: lose_majority,
    matrix.TOTAL_OUTAGE: lose_all,
}
