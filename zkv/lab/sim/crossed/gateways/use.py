"""The base class of the uses of gateways. It records a separate history for each family of keys."""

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
from zkv.lab.sim.crossed.scene import Cause, Loss, Moment, Scene, Table
from zkv.lab.sim.shortcut_callers import POLL_S
from zkv.testing.checkers.model_order import Change, Operation, State, contradiction

_FAMILIES: Final = 2  # so many families are in use at a time
_UNKNOWN_MAX: Final = 2  # writes of unknown effect in a family; each further one would double the orders to check


@dataclass(slots=True, eq=False)
class Family:
    """A few keys that commands use only with each other, so that their history can be checked separately.

    `guess` is the state that the clients assume when they choose commands. `unknown` counts the writes of unknown
    effect.
    """

    number: int
    operations: list[Operation] = field(default_factory=list)
    guess: State = field(default_factory=dict)
    unknown: int = 0


class Use(Load):
    """A load whose replies are checked against a model at the end of the run, one family of keys at a time.

    `shared` has the operations that affect all families, such as flushes.
    """

    def __init__(self, driver: Driver, rng: Random, scale: Scale, scene: Scene) -> None:
        super().__init__(driver, rng, scale)
        self.scene = scene
        self.families: list[Family] = []
        self.shared: list[Operation] = []
        self.flushes: dict[str, list[Operation]] = {}  # those of `shared` that can drop a table, by its name

    async def run(self, stopping: asyncio.Event) -> None:
        """Run the clients until `stopping` is set.

        If the run has lone callers, one more client sends series of single requests. The other clients wait during most
        of these series.
        """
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
        """As a lone caller, send one command that needs only one shard, if possible. Raises Unanswered."""
        raise NotImplementedError

    def tables(self) -> dict[str, Table]:
        """Return the tables that this use writes, by name."""
        raise NotImplementedError

    async def flush(self, shard: Shard, rng: Random) -> None:
        """Run the event "flush": remove a database or collection in the shard's table. Raises Unanswered."""
        raise NotImplementedError

    async def rename(self, shard: Shard, rng: Random) -> None:
        """Run the event "rename": rename a key or collection in the shard's table. Raises Unanswered."""
        raise NotImplementedError

    async def check_restore(self, rows: Rows, began_ns: int, ended_ns: int) -> None:
        """Restore a point that was taken between these times, and add its contents to the histories as reads."""
        raise NotImplementedError

    def operations_of(self, loss: Loss, family: Family) -> list[Operation]:
        """Return the operations that model the effect of a drop or eviction on the keys of the family."""
        raise NotImplementedError

    def family(self) -> Family:
        """Return one of the two families in use, at random. It creates families if fewer than two are usable.

        A family is no longer used once it has two writes of unknown effect.
        """
        while len(usable := [family for family in self.families if family.unknown < _UNKNOWN_MAX]) < _FAMILIES:
            self.families.append(Family(len(self.families)))
        return self.rng.choice(usable)

    def begin(self, history: list[Operation], text: str, change: Change) -> Operation:
        """Add an operation that begins now to `history`, and return it."""
        history.append(Operation(text, change, self.scene.now_ns()))
        return history[-1]

    @contextmanager
    def writing(self, family: Family, operation: Operation, places: Sequence[Place]) -> Iterator[None]:
        """Wrap the sending of a write: record its outcome, and let a shot fire right after its acknowledgement."""
        try:
            with self.recorded(operation):
                yield
            self.scene.on_moment(Moment.ACKNOWLEDGED, places)
        finally:
            family.unknown += operation.effect == "unknown"

    def is_left_out(self, table: str, rows: Rows, began_ns: int, ended_ns: int) -> bool:
        """Whether the rows of a point lack the table because it was being dropped when the point was taken.

        The model must then ignore the point for this table: its closed shards can serve reads until they are deleted.
        """
        drops = [loss for loss in self.scene.losses if loss.table == table and loss.cause is Cause.DROP]
        times = [(drop.began_ns, drop.ended_ns) for drop in drops]
        times += [(flush.began_ns, flush.ended_ns) for flush in self.flushes.get(table, ())]
        is_dropping = any(first_ns <= ended_ns and began_ns <= last_ns for first_ns, last_ns in times)
        return is_dropping and all(name != table for name, _ in rows)

    def check_histories(self) -> None:
        """Record a failure for each family of keys whose replies no order of its commands and events explains."""
        losses = [loss for loss in self.scene.losses if loss.table in self.tables()]
        for family in self.families:
            lost = [operation for loss in losses for operation in self.operations_of(loss, family)]
            if found := contradiction([*family.operations, *self.shared, *lost]):
                self.fail(found)
