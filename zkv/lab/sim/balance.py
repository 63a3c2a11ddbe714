"""Simulates the range balancer alone: nodes, shards and a skewed, changing load.

There are no messages, replicas or faults. A move takes as long as its bytes need at the node's send rate, and a
leadership transfer takes one round. The balancer and the load averages are those of the coordinator. A scenario has
three parts: an unbalanced start under constant load, changing load, and constant load again.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from random import Random

from zkv.core.message import Message
from zkv.core.placement.load_average import LoadAverages
from zkv.core.placement.range_balancer import BalancerNode, BalancerSettings, BalancerShard, RangeBalancer, ReplicaMove
from zkv.ids import NodeId, ShardId

ROUND_MS = 10_000
_HOUR_MS = 3_600_000
_MIB = 1024 * 1024
_MOVE_MS = 3_000  # duration of a move without its data transfer


class BalanceScenario(Message, frozen=True, gc=False):
    """The parameters of a simulation of the balancer.

    The load is constant for `still` hours, changes for `moving` hours, and is constant again for `rest` hours.
    """

    seed: int = 1
    nodes: int = 100
    shards: int = 10_000
    zones: int = 10
    replicas: int = 3
    skew: float = 0.6  # Zipf exponent of the load over shards
    requests: float = 1_000_000.0  # per second, over all shards
    empty: float = 0.2  # share of nodes that have just joined and are empty
    drift: float = 0.002  # share of shards that change popularity ranks per minute
    noise: float = 0.1  # relative error of the request rates that leaders report
    rate: int = 64 * _MIB  # bytes per second that each node can send
    still: float = 2.0
    moving: float = 2.0
    rest: float = 2.0


class HourStats(Message, frozen=True, gc=False):
    """The statistics of one simulated hour.

    The `most` and `least` fields are the highest and lowest load of a node at its end, as multiples of a fair share.
    """

    hour: int
    load: str
    moves: int
    handovers: int
    bytes_moved: int
    bytes_most: float
    bytes_least: float
    requests_most: float
    requests_least: float


class Outcome(Message, frozen=True, gc=False):
    """The result of a scenario.

    `moved_hot` counts the moves of shards whose last move was less than the cooldown ago. `back` counts the replicas
    that returned to a node which they had left. `last_move_s` is the time from the end of the changing load to the last
    move. `largest` is the load of the busiest shard, as a multiple of a node's fair share.
    """

    day: BalanceScenario
    hours: tuple[HourStats, ...]
    moves: int
    handovers: int
    bytes_moved: int
    bytes_held: int
    moved_hot: int
    back: int
    last_move_s: float
    largest: float
    step_ms: float = 0.0  # CPU time of one round, measured by the caller


@dataclass(slots=True)
class _Shard:
    shard: ShardId
    voters: list[NodeId]
    leader: NodeId
    bytes: int
    requests: float = 0.0


@dataclass(slots=True)
class _Count:
    moves: int = 0
    handovers: int = 0
    bytes: int = 0


@dataclass(slots=True)
class _MoveHistory:
    """The last move of each shard, and the nodes that it has left."""

    moved_ms: dict[ShardId, int] = field(default_factory=dict)
    left: dict[ShardId, set[NodeId]] = field(default_factory=dict)
    hot: int = 0
    back: int = 0

    def note(self, move: ReplicaMove, now_ms: int, cooling_ms: int) -> None:
        """Record the start of a move. Count it in `hot` if it is within the cooldown, and in `back` if it returns."""
        self.hot += now_ms - self.moved_ms.get(move.shard, -cooling_ms) < cooling_ms
        self.back += move.target in self.left.get(move.shard, ())
        self.moved_ms[move.shard] = now_ms
        self.left.setdefault(move.shard, set()).add(move.source)


class BalanceSimulation:
    """Nodes and shards of a scenario. `step` simulates one round; `ask` may change the load between rounds."""

    def __init__(self, day: BalanceScenario, bounds: BalancerSettings | None = None) -> None:
        self.day = day
        self.now_ms = 0
        self.count = _Count()
        self.past = _MoveHistory()
        self.last_move_ms = 0
        self.balancer = RangeBalancer(bounds or BalancerSettings())
        self.nodes = [BalancerNode(NodeId(f"n{number}"), 1.0, f"z{number % day.zones}") for number in range(day.nodes)]
        self._rng = Random(day.seed)
        self._load_averages = LoadAverages()
        self._moves: list[tuple[int, ReplicaMove]] = []  # with the time when each move ends
        self.shards = self._place_shards()
        weights = [(rank + 1) ** -day.skew for rank in range(day.shards)]
        total = sum(weights)
        self._loads = [weight / total * day.requests for weight in weights]
        self._rng.shuffle(self._loads)
        self.ask(self._loads)

    def ask(self, requests: list[float]) -> None:
        """Set the requests per second of each shard."""
        for shard, asked in zip(self.shards.values(), requests, strict=True):
            shard.requests = asked

    def wander(self) -> None:
        """Change the load for one round: some shards swap their popularity ranks."""
        swaps = self.day.drift * self.day.shards * ROUND_MS / 60_000 / 2
        for _ in range(int(swaps) + (self._rng.random() < swaps % 1)):
            one, other = self._rng.randrange(self.day.shards), self._rng.randrange(self.day.shards)
            loads = self._loads
            loads[one], loads[other] = loads[other], loads[one]
        self.ask(self._loads)

    def step(self) -> None:
        """Simulate 10 seconds: finish due moves, report the load, and let the balancer decide.

        Its leadership transfers take effect at once, and its moves begin.
        """
        self.now_ms += ROUND_MS
        self._finish()
        noise = self.day.noise
        for shard in self.shards.values():
            self._load_averages.record(
                shard.shard, shard.bytes, shard.requests * (1 + noise * (2 * self._rng.random() - 1))
            )
        self._load_averages.average(self.now_ms)
        busy: dict[NodeId, int] = {}
        moves = {move.shard: move for _, move in self._moves}
        for move in moves.values():
            busy[move.source] = busy.get(move.source, 0) + 1
            busy[move.target] = busy.get(move.target, 0) + 1
        shards = [self._shard_load(shard, moves.get(shard.shard)) for shard in self.shards.values()]
        decision = self.balancer.decide(self.nodes, shards, busy, self.day.replicas, self.now_ms)
        for move in decision.leader_transfers:
            self.shards[move.shard].leader = move.target
            self.count.handovers += 1
        for move in decision.moves:
            self._begin(move)

    def spread(self, *, stored: bool) -> tuple[float, float]:
        """The highest and lowest node load, relative to a fair share: by stored bytes, or by requests to leaders."""
        loads = dict.fromkeys((home.node for home in self.nodes), 0.0)
        for shard in self.shards.values():
            for node in shard.voters if stored else [shard.leader]:
                loads[node] += shard.bytes if stored else shard.requests
        fair = sum(loads.values()) / len(loads)
        return max(loads.values()) / fair, min(loads.values()) / fair

    @property
    def largest(self) -> float:
        """The busiest shard's load, in fair node shares. No placement can reduce its node's load below this."""
        asked = [shard.requests for shard in self.shards.values()]
        return max(asked) * len(self.nodes) / sum(asked)

    def _begin(self, move: ReplicaMove) -> None:
        size = self.shards[move.shard].bytes
        self.past.note(move, self.now_ms, self.balancer.settings.cooldown_ms(size))
        self.count.moves += 1
        self.count.bytes += size
        self.last_move_ms = self.now_ms
        # a node may send several shards at once, which share its rate
        taken_ms = _MOVE_MS + int(size * 1_000 * self.balancer.settings.moves_per_node / self.day.rate)
        self._moves.append((self.now_ms + taken_ms, move))

    def _finish(self) -> None:
        done = [move for end_ms, move in self._moves if end_ms <= self.now_ms]
        self._moves = [(end_ms, move) for end_ms, move in self._moves if end_ms > self.now_ms]
        for move in done:
            shard = self.shards[move.shard]
            shard.voters[shard.voters.index(move.source)] = move.target
            shard.leader = move.target if shard.leader == move.source else shard.leader

    def _shard_load(self, shard: _Shard, move: ReplicaMove | None) -> BalancerShard:
        load, voters = self._load_averages.of(shard.shard), tuple(shard.voters)
        known = BalancerShard(
            shard.shard, voters, shard.leader, load.bytes, load.requests_short, load.requests_long, move is None
        )
        return known.moved(move.source, move.target) if move is not None else known

    def _place_shards(self) -> dict[ShardId, _Shard]:
        """Place shards of 8 to 64 MiB at random on nodes that are not empty, each replica in another zone."""
        full = self.nodes[int(len(self.nodes) * self.day.empty) :]
        placed: dict[ShardId, _Shard] = {}
        for number in range(self.day.shards):
            voters: dict[str, NodeId] = {}
            while len(voters) < self.day.replicas:
                home = self._rng.choice(full)
                voters.setdefault(home.zone, home.node)
            nodes = list(voters.values())
            placed[ShardId(number)] = _Shard(ShardId(number), nodes, nodes[0], self._rng.randrange(8, 64) * _MIB)
        return placed


def hours(world: BalanceSimulation) -> Iterator[HourStats]:
    """Run the scenario and yield the statistics of each hour. Hour 0 is the start."""
    day = world.day
    yield _hour(world, 0, "start")
    for hour in range(round(day.still + day.moving + day.rest)):
        world.count = _Count()
        moving = day.still <= hour < day.still + day.moving
        for _ in range(_HOUR_MS // ROUND_MS):
            if moving:
                world.wander()
            world.step()
        yield _hour(world, hour + 1, "moving" if moving else "still")


def _hour(world: BalanceSimulation, hour: int, load: str) -> HourStats:
    spreads = (*world.spread(stored=True), *world.spread(stored=False))
    most, least, busiest, idlest = (round(spread, 3) for spread in spreads)
    count = world.count
    return HourStats(hour, load, count.moves, count.handovers, count.bytes, most, least, busiest, idlest)


def outcome(world: BalanceSimulation, statistics: tuple[HourStats, ...]) -> Outcome:
    """Return the totals of a finished scenario, from its hourly statistics and the simulation's final state."""
    day = world.day
    rest_ms = int((day.still + day.moving) * _HOUR_MS)
    return Outcome(
        day=day,
        hours=statistics,
        moves=sum(hour.moves for hour in statistics),
        handovers=sum(hour.handovers for hour in statistics),
        bytes_moved=sum(hour.bytes_moved for hour in statistics),
        bytes_held=sum(shard.bytes for shard in world.shards.values()) * day.replicas,
        moved_hot=world.past.hot,
        back=world.past.back,
        last_move_s=max(0, world.last_move_ms - rest_ms) / 1_000,
        largest=round(world.largest, 3),
    )
