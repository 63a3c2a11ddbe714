"""A program that repeats one use, and records its reads and writes in the model."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from math import ceil
from typing import Final

from zkv.core.client import operations as op
from zkv.core.client.request import Request
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.errors import ConditionFailed, Conflict, NoSuchTable, QuotaExceeded, ZkvError
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.native.model import Found, Model, Operation
from zkv.lab.sim.crossed.native.tables import PREFIXES, SHARED_KEYS, TABLES
from zkv.lab.sim.crossed.scene import Moment, Scene
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.shortcut_callers import POLL_S
from zkv.testing.checkers.serializability import Key

_DEADLINES_MS: Final = (30, 300, 300, 1_000, 1_000, 1_000)
_PAUSE_S: Final = 0.12  # between two rounds, on average
_ERROR_PAUSE_S: Final = 0.2
_OUTAGE_PAUSES: Final = 10


class Worker:
    """Repeats the round of one use on one client, and records its reads and writes in the model.

    Once `is_stopping` is set, it begins no further round. With `is_shortcut_caller`, it is a lone caller: it runs its
    rounds without pauses, in the series that `ShortcutCallers` grants.
    """

    def __init__(self, scene: Scene, model: Model, client: SimClient, use: str, number: int) -> None:
        self.scene = scene
        self.model = model
        self.client = client
        self.rng = scene.world.rng(f"worker {use} {number}")
        self.is_stopping = False
        self.is_shortcut_caller = False
        self._use = use
        self._operation: SimOperation | None = None

    @property
    def is_running(self) -> bool:
        """Whether the worker has started, and has not finished its last round."""
        return self._operation is not None and self._operation.is_running

    def start(self, one_round: Callable[["Worker"], Steps[None]]) -> None:
        """Start to repeat `one_round` in the simulation. An error that no event explains ends the run."""
        steps = self._repeat(one_round)
        self._operation = SimOperation(
            self.scene.world, self.client, steps, lambda: self.scene.lengthened_ms(self.rng.choice(_DEADLINES_MS))
        )

    def _repeat(self, one_round: Callable[["Worker"], Steps[None]]) -> Steps[None]:
        outcomes, callers = self.scene.report.outcomes, self.scene.shortcut_callers
        while not self.is_stopping:
            if callers is not None and (
                not callers.continues(self) if self.is_shortcut_caller else callers.holds_others
            ):
                yield Pause(POLL_S)
                continue
            outcome, pause_s = "done", 0 if self.is_shortcut_caller else self.rng.random() * 2 * _PAUSE_S
            try:
                yield from one_round(self)
            except ZkvError as error:
                if not self.is_expected(error):
                    raise
                outcome, pause_s = f"failed ({error.effect})", pause_s + _ERROR_PAUSE_S
            outcomes[f"{self._use} {outcome}"] = outcomes.get(f"{self._use} {outcome}", 0) + 1
            yield Pause(pause_s)
            for _ in range(
                _OUTAGE_PAUSES if outcome != "done" else 0
            ):  # retries in an outage cost much and show little
                if not self.scene.testbed.all_led():
                    yield Pause(_ERROR_PAUSE_S)

    def is_expected(self, error: ZkvError) -> bool:
        """Whether an event or another worker can cause the error, so that it is no failure of the run.

        These are temporary errors, conflicts, failed conditions and exceeded quotas, and a missing table after any
        loss.
        """
        if isinstance(error, NoSuchTable):
            return bool(self.scene.losses)
        return is_temporary(error) or isinstance(error, Conflict | ConditionFailed | QuotaExceeded)

    def using(self, rows: Sequence[Key]) -> AbstractContextManager[None]:
        """Return a context manager that marks this worker's use as in progress on these rows, for coverage."""
        return self.scene.coverage.using(self._use, [Place(*row) for row in rows])

    def reached(self, moment: Moment, rows: Sequence[Key]) -> None:
        """Announce that an operation on these rows has reached a moment, so that a shot that waits for it can fire."""
        self.scene.on_moment(moment, [Place(*row) for row in rows])

    def shared_row(self, table: str = "") -> Key:
        """Return one of the few rows that all uses read and write."""
        return table or self.rng.choice(TABLES), self.rng.choice(SHARED_KEYS)

    def own_row(self, operation: Operation, table: str = "", number: int = 0) -> Key:
        """Return a row that no other operation writes, so that no later write hides its loss."""
        return table or self.rng.choice(TABLES), b"%s%s.%d" % (
            self.rng.choice(PREFIXES),
            operation.name.encode(),
            number,
        )

    def begin(self, kind: str) -> Operation:
        """Add an operation that begins now to the model, and return it."""
        return self.model.add(kind, self.scene.now_ns())

    @contextmanager
    def sending(self, operation: Operation) -> Iterator[None]:
        """Wrap the request with which the operation takes effect, and record its times and its effect."""
        operation.began_ns, operation.effect = self.scene.now_ns(), "unknown"
        try:
            yield
        except ZkvError as error:
            operation.effect = "none" if error.effect == "none" else "unknown"
            raise
        operation.ended_ns, operation.effect = self.scene.now_ns(), "done"

    def write[T](self, operation: Operation, request: Request[T], rows: Sequence[Key] = ()) -> Steps[T]:
        """Send the request of an operation, and announce its acknowledgement.

        `rows` are the rows at which a shot may then be aimed, in the order of the request. The default is the written
        rows.
        """
        with self.sending(operation):
            result = yield from result_of(request)
        self.reached(Moment.ACKNOWLEDGED, rows or list(operation.writes))
        return result

    def read_value(self, row: Key) -> Steps[None]:
        """Read a row as `get` does, without its version and TTL, and record the result in the model."""
        operation = self.begin("get")
        with self.sending(operation):
            value = yield from result_of(op.get(row[1], table=row[0]))
        operation.reads[row] = None if value is None else Found(value, None)

    def read(self, row: Key) -> Steps[Found | None]:
        """Read a row with its version and TTL, and record that in the model. Return it, or None if it is absent.

        The client's read cache may answer.
        """
        operation = self.begin("get")
        with self.sending(operation):
            entry = yield from result_of(op.get_entry(row[1], table=row[0]))
        ttl_ms = 0 if entry is None or entry.ttl_s is None else max(ceil(entry.ttl_s * 1_000), 1)
        operation.reads[row] = None if entry is None else Found(entry.value, entry.version, ttl_ms)
        return operation.reads[row]
