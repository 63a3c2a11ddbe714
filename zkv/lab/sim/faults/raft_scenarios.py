"""Fault sequences that break a lease, a vote or a leadership transfer if its rule is not kept.

Each sequence waits for a certain leader and moment. Random faults would need very many runs to reach the same state.
"""

from collections.abc import Callable
from random import Random

from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import Member
from zkv.core.raft.replica import Role
from zkv.ids import ShardId
from zkv.lab.sim.environment.network import ReceivedFrame, both_ways
from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import REPLIES
from zkv.wire import codec

_POLL_MS = 2  # how often a scenario checks whether its moment has come


class RaftFaultScenarios:
    """Runs scripted sequences of faults against the leader of a shard, one at a time.

    A step that no longer fits the state of the cluster is skipped.
    """

    def __init__(self, cluster: Cluster, later: Callable[[int, Callable[[], object]], None]) -> None:
        """`later` schedules an action after so many microseconds, unless fault injection stops before."""
        self._cluster = cluster
        self._schedule = later
        self._network = cluster.network
        self._rng = cluster.world.rng("ploys")
        self._until_us = 0  # when the current scenario ends
        self._scenarios: list[tuple[Callable[[SimNode, ShardId], str], int]] = [  # scenario and duration in ms
            (self._isolate_leader, 2_500),
            (self._pause_with_replies_in_flight, 2_500),
            (self._campaign_and_restart, 2_500),
            (self._campaign_and_isolate, 2_500),
            (self._transfer_and_cut, 1_000),
            (self._transfer_and_coordinator_crash, 1_500),
            (self._late_timeout_now, 3_000),
            (self._uncommitted_tail, 2_500),
            (self._crash_in_truncation, 2_500),
            (self._slow_flush, 4_000),
            (self._restart, 500),
        ]

    def start(self, rng: Random) -> str:
        """Start a random scenario against a random leader, and return its description.

        Return "" if no node leads, another scenario is running, or the cluster does not fit the drawn one.
        """
        now_us = self._cluster.world.now_us
        if now_us < self._until_us:
            return ""
        self._rng = rng
        leading = [
            (node, hosted.shard)
            for node in self._cluster.alive()
            if not node.paused
            for hosted in node.node.host.hosted.values()
            if hosted.replica.role is Role.LEADER
        ]
        if not leading:
            return ""
        node, shard = self._rng.choice(leading)
        scenario, lasts_ms = self._rng.choice(self._scenarios)
        description = scenario(node, shard)
        if description:
            self._until_us = now_us + lasts_ms * MS
        return description

    def _later(self, ms: float, action: Callable[[], None]) -> None:
        """Schedule a step, which continues with the random generator of its scenario."""
        rng = self._rng

        def act() -> None:
            self._rng = rng
            action()

        self._schedule(int(ms * MS), act)

    def _peers(self, node: SimNode) -> list[str]:
        return [other.name for other in self._cluster.nodes if other is not node]

    def _isolate_leader(self, node: SimNode, shard: ShardId) -> str:
        """Cut a leader off from its peers, but not its clients, for a while. Usually also pause it for up to 1.5 s."""
        links = both_ways(node.name, self._peers(node))
        pause_ms = self._rng.choice([0, 450, 900, 1_500])
        self._network.cut(links, "drop")
        if pause_ms:
            pause_at_ms = self._rng.randrange(300)
            self._later(pause_at_ms, node.pause)
            self._later(pause_at_ms + pause_ms, node.resume)
        self._later(pause_ms + self._rng.choice([700, 1_300]), lambda: self._network.repair(links))
        return f"{node.name} is cut off from its peers and paused for {pause_ms} ms"

    def _pause_with_replies_in_flight(self, node: SimNode, shard: ShardId) -> str:
        """Pause a leader with replies in flight. Another is elected; the old one resumes with stale replies."""
        links = both_ways(node.name, self._peers(node))
        pause_ms = self._rng.choice([1_300, 2_000])
        node.pause()
        self._later(self._rng.choice([1, 3, 10]), lambda: self._network.cut(links, "drop"))
        self._later(pause_ms, node.resume)
        self._later(pause_ms + self._rng.choice([100, 700]), lambda: self._network.repair(links))
        return f"{node.name} is paused for {pause_ms} ms with replies in flight"

    def _campaign_and_restart(self, node: SimNode, shard: ShardId) -> str:
        """Cut a follower off from its leader, so that it campaigns, and restart the other follower meanwhile."""
        peers = [other for other in self._cluster.alive() if other is not node]
        if len(peers) < 2:
            return ""
        isolated, connected = self._rng.sample(peers, 2)
        links = both_ways(node.name, [isolated.name])
        self._network.cut(links, "drop")
        for _ in range(3):
            self._later(600 + self._rng.randrange(1_500), lambda: self._crash_and_restart(connected))
        self._later(2_500, lambda: self._network.repair(links))
        return f"{isolated.name} is cut off from {node.name}, and {connected.name} restarts"

    def _campaign_and_isolate(self, node: SimNode, shard: ShardId) -> str:
        """Cut a follower off from its leader. When it campaigns, isolate that leader from all peers.

        Clients still reach the leader. The remaining follower may restart at the same moment.
        """
        peers = [other for other in self._cluster.alive() if other is not node and shard in other.node.host.hosted]
        if len(peers) < 2:
            return ""
        rival, third = self._rng.sample(peers, 2)
        restarts = self._rng.random() < 0.6
        everything = both_ways(node.name, self._peers(node))
        self._network.cut(both_ways(node.name, [rival.name]), "drop")

        def isolate_leader() -> None:
            self._network.cut(everything, "drop")
            self._later(800, lambda: self._network.repair(everything))
            if restarts:
                self._crash_and_restart(third)

        self._when(lambda: _role(rival, shard) is not Role.FOLLOWER, isolate_leader, within_ms=1_500)
        self._later(2_400, lambda: self._network.repair(everything))
        restart = f", {third.name} restarts" if restarts else ""
        return f"{rival.name} is cut off from {node.name}; when it campaigns, all peers are{restart}"

    def _transfer_and_cut(self, node: SimNode, shard: ShardId) -> str:
        """Start a leadership transfer, and then drop all messages from other nodes to the old leader for a while."""
        hosted = node.node.host.hosted[shard]
        others = [voter for voter in hosted.replica.membership.voters if voter.node != node.name]
        if not others:
            return ""
        target: Member = self._rng.choice(others)
        command = codec.encode(TransferLeader(shard, target.replica))
        node.deliver(ReceivedFrame(REPLIES, b"", command))
        links = [(peer, node.name) for peer in self._peers(node)]
        self._later(self._rng.choice([1, 2, 4, 10, 30]), lambda: self._network.cut(links, "drop"))
        self._later(self._rng.choice([500, 900]), lambda: self._network.repair(links))
        return f"shard {shard} is transferred from {node.name} to {target.node}; then {node.name} receives nothing"

    def _transfer_and_coordinator_crash(self, node: SimNode, shard: ShardId) -> str:
        """Transfer a leadership. The coordinator loses power while it writes that change."""
        coordinator = self._cluster.coordinator
        voters = [other for other in node.node.host.hosted[shard].replica.membership.voters if other.node != node.name]
        if not voters or not coordinator.alive:
            return ""
        target: Member = self._rng.choice(voters)
        node.deliver(ReceivedFrame(REPLIES, b"", codec.encode(TransferLeader(shard, target.replica))))

        def restart() -> None:
            if not coordinator.alive:
                coordinator.start()

        def cut_power() -> None:
            coordinator.kill(power=True)
            self._later(200, restart)

        self._when(lambda: coordinator.alive and coordinator.store.writing, cut_power, within_ms=1_000)
        return f"shard {shard} is transferred from {node.name} to {target.node}; the coordinator loses power meanwhile"

    def _late_timeout_now(self, node: SimNode, shard: ShardId) -> str:
        """Kill a leader while its TimeoutNow is in flight. Deliver it under another leader, which is then isolated."""
        voters = [other for other in node.node.host.hosted[shard].replica.membership.voters if other.node != node.name]
        alive = {other.name: other for other in self._cluster.alive()}
        targets = [voter for voter in voters if voter.node in alive]
        if len(targets) < 2:
            return ""
        target: Member = self._rng.choice(targets)
        next_leader = alive[target.node]
        late_links = [(node.name, next_leader.name)]
        self._network.cut(late_links, "hold")
        node.deliver(ReceivedFrame(REPLIES, b"", codec.encode(TransferLeader(shard, target.replica))))
        self._later(self._rng.choice([5, 20, 60]), node.kill)
        self._later(2_500, lambda: self._start(node))

        def deliver() -> None:
            self._network.repair(late_links)
            leader = next((other for other in self._cluster.alive() if _role(other, shard) is Role.LEADER), node)
            everything = both_ways(leader.name, self._peers(leader))
            self._when(
                lambda: _role(next_leader, shard) is not Role.FOLLOWER,
                lambda: self._network.cut(everything, "drop"),
                within_ms=50,
            )
            self._later(1_000, lambda: self._network.repair(everything))

        self._later(self._rng.choice([1_500, 2_200]), deliver)
        return f"{node.name} is killed; its TimeoutNow for shard {shard} reaches {next_leader.name} late"

    def _uncommitted_tail(self, node: SimNode, shard: ShardId) -> str:
        """Isolate a leader while it appends entries, kill it, and restart it under another leader."""
        links = [(node.name, peer) for peer in self._peers(node)]
        self._network.cut(links, "drop")
        alone_ms = self._rng.choice([50, 300, 550])
        self._later(alone_ms, lambda: node.kill(power=self._rng.random() < 0.5))
        self._later(alone_ms + self._rng.choice([700, 1_600]), lambda: self._start(node))
        self._later(alone_ms, lambda: self._network.repair(links))
        for _ in range(self._rng.randrange(3)):  # soon after it has replaced its tail, while its log is short
            self._later(alone_ms + 700 + self._rng.randrange(1_500), lambda: self._crash_and_restart(node))
        return f"{node.name} is isolated for {alone_ms} ms, appends entries, and is killed"

    def _crash_in_truncation(self, node: SimNode, shard: ShardId) -> str:
        """Kill a leader with uncommitted entries, restart it under a new leader, and kill it while it replaces them."""
        replica = node.node.host.hosted[shard].replica
        old_term = replica.term
        links = [(node.name, peer) for peer in self._peers(node)]
        self._network.cut(links, "drop")
        alone_ms = self._rng.choice([50, 200])

        def crash() -> None:
            node.kill()
            self._network.repair(links)
            self._when(has_new_leader, restart, within_ms=1_500)

        def has_new_leader() -> bool:
            return any(_role(other, shard) is Role.LEADER for other in self._cluster.alive())

        def restart() -> None:
            self._start(node)
            self._when(lambda: _last_term(node, shard) > old_term, crash_again, within_ms=1_000)

        def crash_again() -> None:
            self._later(self._rng.choice([0, 1, 3, 10]), lambda: self._crash_and_restart(node))

        self._later(alone_ms, crash)
        self._later(4_000, lambda: self._start(node))
        return f"{node.name} is isolated for {alone_ms} ms, killed, and killed again while it replaces its tail"

    def _slow_flush(self, node: SimNode, shard: ShardId) -> str:
        """Delay the flush of an isolated leader's entries until another leader has replaced them.

        The new leader can reach only this node, so a wrong acknowledgement would commit entries.
        """
        speed = node.machine.speed
        links = both_ways(node.name, self._peers(node))
        hiccup, hiccup_us = speed.stall_probability, speed.stall_us_max
        self._network.cut(links, "drop")
        speed.stall_probability, speed.stall_us_max = 1.0, 5_000 * MS

        def restore_speed() -> None:
            speed.stall_probability, speed.stall_us_max = hiccup, hiccup_us

        def new_leaders() -> list[SimNode]:
            return [
                other for other in self._cluster.alive() if _role(other, shard) is Role.LEADER and other is not node
            ]

        def connect_to_new_leader() -> None:
            next_leader = new_leaders()[0]
            others = [name for name in self._peers(next_leader) if name != node.name]
            isolated_links = both_ways(next_leader.name, others)
            self._network.cut(isolated_links, "drop")
            self._network.repair(both_ways(node.name, [next_leader.name]))
            self._later(2_500, lambda: self._network.repair(isolated_links))

        self._later(60, restore_speed)
        self._when(lambda: bool(new_leaders()), connect_to_new_leader, within_ms=1_500)
        self._later(4_000, lambda: self._network.repair(links))
        return f"{node.name} is cut off while its disk is slow, and then reaches only the new leader"

    def _restart(self, node: SimNode, shard: ShardId) -> str:
        """Kill all running nodes, or a random one, and restart them within 60 ms. `node` and `shard` are not used."""
        nodes = self._cluster.alive() if self._rng.random() < 0.3 else [self._rng.choice(self._cluster.alive())]
        for other in nodes:
            self._crash_and_restart(other)
        return f"restart {[other.name for other in nodes]}"

    def _when(self, condition: Callable[[], bool], action: Callable[[], None], *, within_ms: int) -> None:
        """Run an action as soon as the condition holds, if that is within so many milliseconds."""
        if condition():
            action()
        elif within_ms > 0:
            self._later(_POLL_MS, lambda: self._when(condition, action, within_ms=within_ms - _POLL_MS))

    def _crash_and_restart(self, node: SimNode) -> None:
        if node.alive:
            node.kill(power=self._rng.random() < 0.5)
            self._later(self._rng.choice([1, 10, 60]), lambda: self._start(node))

    def _start(self, node: SimNode) -> None:
        if not node.alive and node in self._cluster.nodes:
            node.start()


def _role(node: SimNode, shard: ShardId) -> Role:
    """The role of the node's replica of the shard; follower if it has none."""
    hosted = node.node.host.hosted.get(shard) if node.alive else None
    return hosted.replica.role if hosted is not None else Role.FOLLOWER


def _last_term(node: SimNode, shard: ShardId) -> int:
    hosted = node.node.host.hosted.get(shard) if node.alive else None
    return hosted.replica.last.term if hosted is not None else 0
