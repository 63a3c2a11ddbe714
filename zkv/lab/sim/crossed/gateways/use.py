"""What the uses of gateways share: families of keys with their histories, and the events that only they have."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Load, Scale, Step
from zkv.lab.sim.backups import State as Rows
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.gateways.history import Change, Operation, State, contradiction
from zkv.lab.sim.crossed.scene import Cause, Loss, Moment, Scene, Table
from zkv.lab.sim.shortcut_callers import POLL_S

_FAMILIES: Final = 2  # in use at a time
_UNKNOWN_MAX: Final = 2  # writes of a family; each further one would double the orders to check


@dataclass(slots=True, eq=False)
class Family:
    """A few keys that operations use only with each other. `guess`: what its clients take for their state."""

    number: int
    operations: list[Operation] = field(default_factory=list)
    guess: State = field(default_factory=dict)
    unknown: int = 0


class Use(Load):
    """A load whose replies are checked at the end, family by family. `shared`: the operations on all families."""

    def __init__(self, driver: Driver, rng: Random, scale: Scale, scene: Scene) -> None:
        super().__init__(driver, rng, scale)
        self.scene = scene
        self.families: list[Family] = []
        self.shared: list[Operation] = []
        self.flushes: dict[str, list[Operation]] = {}  # those of `shared` that can drop a table, by its name

    async def run(self, stopping: asyncio.Event) -> None:
        """See Load.run. A run with shortcut callers has one more client."""
        if (callers := self.scene.shortcut_callers) is None:
            await super().run(stopping)
            return

        async def between_series(step: Step) -> None:
            while callers.holds_others:
                await asyncio.sleep(POLL_S)
            await step()

        async def series() -> None:
            while not callers.continues(self) and not stopping.is_set():
                await asyncio.sleep(POLL_S)
            while callers.continues(self) and not stopping.is_set():
                await self.call_alone()

        steps: list[Step] = [series, *[partial(between_series, step) for step in self.steps()]]
        await asyncio.gather(*[self._repeat(step, stopping) for step in steps])

    async def call_alone(self) -> None:
        """One command that needs only one shard, if possible. Raises Unanswered."""
        raise NotImplementedError

    def tables(self) -> dict[str, Table]:
        """Its tables."""
        raise NotImplementedError

    async def flush(self, shard: Shard, rng: Random) -> None:
        """The event. Raises Unanswered."""
        raise NotImplementedError

    async def rename(self, shard: Shard, rng: Random) -> None:
        """The event. Raises Unanswered."""
        raise NotImplementedError

    async def check_restore(self, rows: Rows, began_ns: int, ended_ns: int) -> None:
        """Restore a point that was taken between these times, and add its contents to the histories as reads."""
        raise NotImplementedError

    def operations_of(self, loss: Loss, family: Family) -> list[Operation]:
        """What the loss in one of its tables does to the family."""
        raise NotImplementedError

    def family(self) -> Family:
        """One of the families in use. A new one replaces a family with too many writes of unknown effect."""
        while len(usable := [family for family in self.families if family.unknown < _UNKNOWN_MAX]) < _FAMILIES:
            self.families.append(Family(len(self.families)))
        return self.rng.choice(usable)

    def begin(self, history: list[Operation], text: str, change: Change) -> Operation:
        """Add an operation that begins now."""
        history.append(Operation(text, change, self.scene.now_ns()))
        return history[-1]

    @contextmanager
    def writing(self, family: Family, operation: Operation, places: Sequence[Place]) -> Iterator[None]:
        """The block sends a write, and ends when it is acknowledged."""
        try:
            with self.recorded(operation):
                yield
            self.scene.on_moment(Moment.ACKNOWLEDGED, places)
        finally:
            family.unknown += operation.effect == "unknown"

    def is_left_out(self, table: str, rows: Rows, began_ns: int, ended_ns: int) -> bool:
        """Whether a point lacks the table during its drop. Its closed shards can serve reads until they are deleted."""
        drops = [loss for loss in self.scene.losses if loss.table == table and loss.cause is Cause.DROP]
        times = [(drop.began_ns, drop.ended_ns) for drop in drops]
        times += [(flush.began_ns, flush.ended_ns) for flush in self.flushes.get(table, ())]
        is_dropping = any(first_ns <= ended_ns and began_ns <= last_ns for first_ns, last_ns in times)
        return is_dropping and all(name != table for name, _ in rows)

    def check_histories(self) -> None:
        """Record a failure for each family that contradicts the model."""
        losses = [loss for loss in self.scene.losses if loss.table in self.tables()]
        for family in self.families:
            lost = [operation for loss in losses for operation in self.operations_of(loss, family)]
            if found := contradiction([*family.operations, *self.shared, *lost]):
                self.fail(found)
