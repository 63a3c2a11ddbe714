"""Draws the shots of a run, and fires each at its moment. A shot is one event, or two that begin together."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final, NamedTuple

from zkv.core.client.steps import Steps
from zkv.errors import InvalidRequest, NoSuchTable, NotPossible, Overloaded, Timeout, Unavailable
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.moments import STEPS, shards_at
from zkv.lab.sim.crossed.scene import Event, Moment, Scene
from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.operation import SimOperation

_SHOTS: Final = (2, 2, 3)  # a burst has one of these numbers of shots
_PAUSES_MS: Final = (50, 150, 400)  # before a shot is armed
_PATIENCE_US: Final = 400 * MS  # if its moment does not come by then, a shot is fired at any time
_OVERLAPS: Final = 0.3  # the share of the shots that do not wait for the end of the earlier events
_PAIRS: Final = 0.3  # the share of the shots that have any two events
_FAILED_DROPS: Final = 0.2  # the share of the shots that make a shard fail, and drop the table of the first shard
_FAILURES: Final = (matrix.LEADER_CHANGE, matrix.MAJORITY_OUTAGE)
# A moment that needs an event to come about.
_CAUSES: Final = {Moment.FROZEN: matrix.MERGE, Moment.DROPPING: matrix.DROP}
_MOMENTS: Final = (*Moment, Moment.ANY, Moment.ACKNOWLEDGED, Moment.COMMITTED)
_OWN_MOMENTS: Final = {matrix.LARGE_VALUES: Moment.BETWEEN_PIECES, matrix.LARGE_TRANSACTIONS: Moment.BETWEEN_PARTS}
_REFUSALS: Final = (Timeout, Unavailable, Overloaded, NotPossible, NoSuchTable, InvalidRequest)
_POLL_US: Final = 50 * MS


class Shot(NamedTuple):
    """One or two events that begin together at a moment.

    A moment concerns a list of shards, in which the commit shard of a transaction is first. `events` pairs the name of
    each event with the index of its target in that list.
    """

    name: str
    moment: Moment
    events: tuple[tuple[str, int], ...]
    rng: Random


class Aiming:
    """Draws the shots of each burst, and fires each when its moment comes. At most one shot waits at a time.

    `fired` has the names of the fired shots. `counts` says how often each event and each moment has occurred.
    """

    def __init__(self, scene: Scene, uses: Sequence[str], events: Mapping[str, Event], plan: Plan) -> None:
        self.fired: list[str] = []
        self.counts: dict[str, int] = {}
        self._scene = scene
        self._world = scene.world
        self._events = {name: event for name, event in events.items() if name not in plan.without}
        self._moments = [*_MOMENTS, *[_OWN_MOMENTS[use] for use in uses if use in _OWN_MOMENTS]]
        self._plan = plan
        self._drawn = 0
        self._left = 0
        self._armed: Shot | None = None
        self._running: list[SimOperation] = []
        scene.on_moment = self._on_moment
        for node in scene.cluster.nodes:
            node.watch = partial(self._after_turn, node, node.watch)

    @property
    def has_ended(self) -> bool:
        """Whether all shots are fired, and their events have ended."""
        return not self._left and not self._is_busy()

    def start(self) -> None:
        """Begin a burst of two or three shots, and schedule the first. A quiet plan gets no shots."""
        count = self._world.rng(f"shots after {self._drawn}").choice(_SHOTS)
        self._left = count if self._events and not self._plan.quiet else 0
        self._next()

    def _is_busy(self) -> bool:
        return any(operation.is_running for operation in self._running)

    def _next(self) -> None:
        if self._left:
            self._drawn += 1
            shot = self._draw(f"shot {self._drawn}")
            self._arm_soon(shot, waits=shot.rng.random() >= _OVERLAPS)

    def _draw(self, name: str) -> Shot:
        rng = self._world.rng(name)
        names = [event for event in self._events if event in self._plan.include] or list(self._events)
        failures, draw = [event for event in _FAILURES if event in names], rng.random()
        if draw < _FAILED_DROPS and failures and matrix.DROP in names:
            moment = rng.choice([Moment.ACKNOWLEDGED, Moment.COMMITTED])
            return Shot(name, moment, ((rng.choice(failures), rng.choice([0, -1])), (matrix.DROP, 0)), rng)
        events = [(rng.choice(names), rng.choice([0, -1])) for _ in range(2 if draw > 1 - _PAIRS else 1)]
        return Shot(name, rng.choice(self._moments), tuple(events), rng)

    def _arm_soon(self, shot: Shot, *, waits: bool) -> None:
        if waits and (self._is_busy() or not self._scene.testbed.all_led()):
            self._world.after(_POLL_US, partial(self._arm_soon, shot, waits=True))
        else:
            self._world.after(shot.rng.choice(_PAUSES_MS) * MS, partial(self._arm, shot))

    def _arm(self, shot: Shot) -> None:
        self._armed = shot
        if shot.name in self._plan.skip:
            self._fire(shot, shot.moment, [])
            return
        cause = _CAUSES.get(shot.moment)
        if cause == matrix.DROP and matrix.RESTORE in self._events and shot.rng.random() < 0.5:
            cause = matrix.RESTORE
        if cause in self._events and (shards := self._busy_shards(shot.rng)):
            self._begin(shot, cause, Moment.ANY, shards, 0)
        patience_us = 0 if shot.moment is Moment.ANY else _PATIENCE_US * (1 if cause is None else 3)
        self._world.after(patience_us, partial(self._fire_at_any_time, shot))

    def _fire_at_any_time(self, shot: Shot) -> None:
        if self._armed is shot:
            self._fire(shot, Moment.ANY, self._busy_shards(shot.rng))

    def _busy_shards(self, rng: Random) -> list[Shard]:
        """Pick a random use in progress, and return one shard for each row or table on which it works.

        If no use is in progress, return a shard of a random table. The list is empty if the tables are being dropped.
        """
        scene = self._scene
        choices = [activity.places for activity in scene.coverage.activities] or [
            [Place(name)] for name in scene.tables
        ]
        return self._shards_of(rng.choice(choices), rng)

    def _shards_of(self, places: Sequence[Place], rng: Random) -> list[Shard]:
        return [rng.choice(shards) for place in places if (shards := self._scene.shards(place))]

    def _on_moment(self, moment: Moment, places: Sequence[Place]) -> None:
        shot = self._armed
        if shot is not None and shot.moment is moment and (shards := self._shards_of(places, shot.rng)):
            is_wanted = len(shot.events) == 1 or shards[0].table != shards[-1].table or shot.rng.random() < 0.1
            if is_wanted:  # a pair of events prefers an operation on two tables
                self._fire(shot, moment, shards)

    def _after_turn(self, node: SimNode, check_invariants: Callable[[], None]) -> None:
        check_invariants()
        shot = self._armed
        is_watched = shot is not None and shot.moment in STEPS and node.alive
        if shot is not None and is_watched and (shards := shards_at(shot.moment, node, self._scene.map)):
            self._fire(shot, shot.moment, shards)

    def _fire(self, shot: Shot, moment: Moment, shards: Sequence[Shard]) -> None:
        self._armed = None
        for event, place in shot.events:
            self._begin(shot, event, moment, shards, place)
        self._left -= 1
        self._next()

    def _begin(self, shot: Shot, event: str, moment: Moment, shards: Sequence[Shard], place: int) -> None:
        tables = self._scene.tables
        shards = [shard for shard in shards if shard.table in tables and event not in tables[shard.table].excluded]
        if not shards:
            return
        shard = shards[place]
        self._world.log(f"* {shot.name}: {event} {moment.value}, at shard {shard.info.shard} of {shard.table}")
        self.fired += [] if shot.name in self.fired else [shot.name]
        for counted in (event, moment.value):
            self.counts[counted] = self.counts.get(counted, 0) + 1
        self._running.append(self._scene.start(self._run(event, shard, Random(shot.rng.getrandbits(64)))))

    def _run(self, event: str, shard: Shard, rng: Random) -> Steps[None]:
        with suppress(*_REFUSALS):
            yield from self._events[event](self._scene, shard, rng)
