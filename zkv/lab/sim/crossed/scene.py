"""What the uses and events of a crossed run share: the cluster, its tables, and what may have removed rows."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from random import Random
from typing import Final, Protocol, cast

from zkv.core.client.request import AdminRequest, Request
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import TableExists, ZkvError
from zkv.lab.sim.crossed.coverage import Coverage, Place, Shard
from zkv.lab.sim.environment.world import SECOND, InvariantViolation
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.report import Report
from zkv.lab.sim.shortcut_callers import ShortcutCallers
from zkv.lab.sim.testbed import Testbed
from zkv.testing.checkers.history import ENDLESS_NS

WAIT_US: Final = 60 * SECOND  # for anything that must end once no fault prevents it
_ADMIN_MS: Final = 3_000
_DOUBLING_ROUND_TRIP_MS: Final = 75
_POLL_S: Final = 0.02


class Moment(Enum):
    """The moment at which a shot begins its events.

    The uses announce ACKNOWLEDGED and BETWEEN_PIECES. `moments.py` detects the later ones in the state of the nodes.
    """

    ANY = "at any time"
    ACKNOWLEDGED = "after an acknowledgement"
    BETWEEN_PIECES = "between pieces"
    PREPARED = "after a prepare"
    COMMITTED = "after a commit entry"
    BETWEEN_PARTS = "between parts"
    FROZEN = "during a freeze"
    DROPPING = "during a drop"


class Cause(Enum):
    """Why a table may lose rows."""

    DROP = "drop"  # all rows are gone at its end
    DAMAGE = "damage"
    EVICTION = "eviction"
    EVICTION_OF_TTLS = "eviction of rows with a TTL"


@dataclass(slots=True, eq=False)
class Loss:
    """A time in which a table may lose rows without a write of a use."""

    table: str
    cause: Cause
    began_ns: int
    ended_ns: int = ENDLESS_NS


@dataclass(frozen=True, slots=True)
class Table:
    """What the events need to know about a table of the load.

    `creation` builds the request that creates the table from a nonce. It is None if the table's users create it again
    after a drop. `split_keys` are the keys at which it may be split. `quota_bytes` are quotas that its rows soon
    exceed. The events in `excluded` must not be aimed at it.
    """

    creation: Callable[[int], AdminRequest[None]] | None
    split_keys: Sequence[bytes]
    quota_bytes: Sequence[int] = (1, 300)
    excluded: Sequence[str] = ()


# An event acts on a shard or on its table. The operator's client runs its steps. It may leave errors unhandled.
Event = Callable[["Scene", Shard, Random], Steps[None]]


class Load(Protocol):
    """The uses of one run, and their model. A failure is an InvariantViolation, or goes to `Scene.report`."""

    @property
    def events(self) -> Mapping[str, Event | None]:
        """The events that this load adds to the common ones, or replaces, by name. None removes one."""

    def prepare(self) -> None:
        """Enter the tables in `Scene.tables`, and run the world until the uses can begin."""

    def start(self) -> None:
        """Begin the uses."""

    def stop(self) -> None:
        """Begin no further operation. When this is called, all events have ended and all processes run."""

    def check(self) -> None:
        """Run the world until the operations have ended. Then compare the tables with the model."""

    def end(self) -> None:
        """Release what the load holds, also after a failure."""


class Scene:
    """The state that the uses and events of a crossed run share.

    An event that may remove rows records a `Loss` before it acts, so that the models can excuse the missing rows.

    `tables` describes the tables of the load by name. `losses` has the losses of all tables, ordered by their
    beginnings. A use calls `on_moment` when it reaches a moment, and `Aiming` sets that callback to fire its shots.
    """

    def __init__(self, testbed: Testbed, report: Report, *, lone: bool = False, settings: Sequence[str] = ()) -> None:
        self.testbed = testbed
        self.world = testbed.world
        self.cluster = testbed.cluster
        self.report = report
        self.settings = settings
        self.shortcut_callers = ShortcutCallers(testbed.cluster) if lone else None
        self.coverage = Coverage()
        self.tables: dict[str, Table] = {}
        self.losses: list[Loss] = []
        self.on_moment: Callable[[Moment, Sequence[Place]], None] = lambda moment, places: None
        self._ticks = 0

    @property
    def map(self) -> ShardMap:
        """The current shard map of the leading coordinator."""
        return self.cluster.coordinator.core.state.map

    def now_ns(self) -> int:
        """Return the simulated time. Each call returns a higher value than the last, so that times give an order."""
        self._ticks = max(self._ticks + 1, self.world.now_us * 1_000)
        return self._ticks

    def lengthened_ms(self, on_loopback_ms: int) -> int:
        """Lengthen a deadline or lease of a use, so that operations also succeed between distant hosts."""
        return int(on_loopback_ms * (1 + self.testbed.link.round_trip_ms / _DOUBLING_ROUND_TRIP_MS))

    def shards(self, place: Place) -> list[Shard]:
        """Return the shards that hold this row or table now, except those that are being dropped."""
        table = self.map.table(place.table)
        infos = self.map.shards_of(table.table) if table is not None else ()
        shards = [Shard(place.table, info) for info in infos if info.state is not ShardState.DROPPING]
        return [shard for shard in shards if shard.has(place)]

    def begin_loss(self, table: str, cause: Cause) -> Loss:
        """Record that the table may lose rows from now on. The caller sets `ended_ns` of the result later."""
        self.losses.append(Loss(table, cause, self.now_ns()))
        return self.losses[-1]

    def has_loss(self, table: str, since_ns: int, until_ns: int = ENDLESS_NS) -> bool:
        """Whether the table may have lost rows in this time."""
        return any(
            loss.table == table and loss.began_ns <= until_ns and since_ns <= loss.ended_ns for loss in self.losses
        )

    def is_dropped(self, table: str, since_ns: int) -> bool:
        """Whether a drop of the table has been in progress at any time since `since_ns`."""
        return any(
            loss.table == table and loss.cause is Cause.DROP and since_ns <= loss.ended_ns for loss in self.losses
        )

    def create_table(self, name: str, rng: Random) -> Steps[None]:
        """Create a table of `tables`, unless it exists or its users create it."""
        if (creation := self.tables[name].creation) is not None:
            nonce = rng.getrandbits(60)
            try:
                yield from persist(lambda: creation(nonce))
            except TableExists:
                return

    def start(self, steps: Steps[object]) -> SimOperation:
        """Start to run the steps with the run's admin client, and return their operation without waiting for it."""
        return SimOperation(self.world, self.testbed.admin_client(), steps, lambda: self.lengthened_ms(_ADMIN_MS))

    def complete[T](self, what: str, steps: Steps[T]) -> T:
        """Run the steps with the admin client, advance the simulation until they end, and return their result.

        After a simulated minute, it raises an InvariantViolation that names `what`.
        """
        operation = self.start(steps)
        self.wait(what, lambda: not operation.is_running)
        return cast(T, operation.result)

    def wait(self, what: str, has_ended: Callable[[], bool]) -> None:
        """Run the world until `has_ended` is true.

        After a minute, or longer between distant hosts, raise an InvariantViolation that names `what`.
        """
        limit_us = self.lengthened_ms(WAIT_US // 1_000) * 1_000
        if not has_ended() and not self.world.run(self.world.now_us + limit_us, has_ended):
            raise InvariantViolation(f"{what} has not ended within {limit_us // SECOND} s")

    def until(self, condition: Callable[[], bool], limit_s: float) -> Steps[bool]:
        """Pause until the condition holds, at most for this time. Returns whether it does."""
        end_us = self.world.now_us + int(limit_s * SECOND)
        while not condition():
            if self.world.now_us >= end_us:
                return False
            yield Pause(_POLL_S)
        return True


def persist[T](new_request: Callable[[], Request[T]]) -> Steps[T]:
    """Send a request from `new_request`, and return its result. After a temporary error, pause and send another."""
    while True:
        try:
            return cast(T, (yield new_request()))
        except ZkvError as error:
            if not is_temporary(error):
                raise
        yield Pause(5 * _POLL_S)
