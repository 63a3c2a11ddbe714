"""A continuous backup of a simulated cluster into memory, whose writers are killed at any step (rule 70).

Each point of the backup is restored and checked. It must hold each transfer completely or not at all, and every write
that was acknowledged before the point began. A later snapshot shows which rows have not changed since the point, and
the point must have them too. The last point must equal the cluster. The load adds rows with long TTLs, and a table that
is dropped and created again. It also reads snapshots with spare pins slowly, so that faults hit their nodes.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from io import BytesIO
from typing import Any, BinaryIO, Final, NamedTuple

from zkv.backup.format import Rows
from zkv.backup.points.merging import checked_segment, read_point
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.points.segment import Point
from zkv.backup.points.timeline import Timeline
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.request import Request
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotEntry, SnapshotRequest, TableReader
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import Unavailable, ZkvError
from zkv.lab.sim.environment.world import MS, InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.schedule import Schedule
from zkv.lab.sim.transfers import ACCOUNTS, MARKERS, Transfers

_TABLES: Final = ("scattered", "ordered")
_BRIEF: Final = "brief"  # the table that is dropped
_KEYS: Final = (b"b/0", b"b/1", b"b/2", b"t/0", b"t/1", b"t/2")
_DAY_MS: Final = 86_400_000  # TTLs are multiples of it, so no fault of a clock confuses two of them
_POINT_US: Final = 250 * MS
_WRITE_US: Final = 40 * MS
_DEADLINE_MS: Final = 1_500
_KILLED: Final = 0.01  # the probability that a writer is killed before a step
_FINAL_TRIES: Final = 20
_FINAL_US: Final = 120_000 * MS


class Row(NamedTuple):
    """A row of a snapshot or of a restored point. `ttl_ms` is 0 if the row has no TTL."""

    value: bytes
    version: int
    ttl_ms: int


State = dict[tuple[str, bytes], Row]


class Files:
    """A backup location that keeps its files in memory."""

    def __init__(self) -> None:
        self.content: dict[str, bytes] = {}

    @contextmanager
    def writing(self, name: str) -> Iterator[BinaryIO]:
        """Open a new file for writing. The file exists only once the block has ended without an error."""
        file = BytesIO()
        yield file
        self.content[name] = file.getvalue()

    @contextmanager
    def reading(self, name: str) -> Iterator[BinaryIO]:
        """Open a file for reading."""
        yield BytesIO(self.content[name])

    def restored(self, point: Point) -> State:
        """Return the rows that a restore of this point would write. Raises InvariantViolation for a repeated row."""
        header, contents = read_point(self.reading, Timeline(self.content).chain(point.name), set())
        state: State = {}
        for content in contents:
            for row in content.rows if isinstance(content, Rows) else (content.row,):
                key = (header.tables[content.table].name, row.key)
                is_first = isinstance(content, Rows) or not content.start
                if is_first and key in state:
                    raise InvariantViolation(f"the point {point.name.file} has {key} twice")
                state[key] = Row((b"" if is_first else state[key].value) + row.value, row.version, row.ttl_ms)
        return state


class BackupLoad:
    """Saves backup points with two competing writers, and changes rows meanwhile.

    `transfers` has the transfer loads of all clients. A point must contain the transfers that they have completed
    before it.
    """

    def __init__(self, world: World, client: SimClient, transfers: Sequence[Transfers | None]) -> None:
        self.files = Files()
        self._world = world
        self._client = client
        self._transfers = [load for load in transfers if load is not None]
        self._rng = rng = world.rng("backups")
        self._recorder = Recorder(
            _POINT_US // MS,
            rng.choice([1_000, *[3_600_000] * 5]),
            lambda: world.now_us // MS,
            lambda: f"{rng.getrandbits(64):016x}",
            self.files.writing,
            lambda header: header,
        )
        self._last: dict[int, Point | None] = {}  # the last point of each writer; a killed writer has no entry
        self._running: dict[int, SimOperation] = {}  # 0 and 1 write the backup; 2 changes rows; 3 reads slowly
        self._written = 0
        # The last acknowledged version of each key that is never deleted.
        self._versions: dict[tuple[str, bytes], int] = {}
        self.schedules = [Schedule(world, rng, _POINT_US, self._next), Schedule(world, rng, _WRITE_US, self._write)]

    def _start(self, number: int, steps: Callable[[], Steps[object]]) -> None:
        if self._client.alive and not (number in self._running and self._running[number].is_running):
            self._running[number] = SimOperation(self._world, self._client, steps(), lambda: _DEADLINE_MS)

    def begin(self) -> None:
        """Try to take the full backup before the faults, during which few snapshots succeed."""
        self._start(0, lambda: self._record(0))
        self._world.run(self._world.now_us + _FINAL_US, lambda: not self._running[0].is_running)

    def _write(self) -> None:
        self._start(2, self._change)

    def _change(self) -> Steps[None]:
        rng, self._written = self._rng, self._written + 1
        table, key, draw = rng.choice([*_TABLES, _BRIEF]), rng.choice(_KEYS), rng.random()
        value, ttl_ms = b"%d" % self._written, rng.choice([0, 1, 2, 3]) * _DAY_MS
        with suppress(ZkvError):
            if table == _BRIEF and draw < 0.1:
                yield admin.drop_table(_BRIEF)
            elif table == _BRIEF and draw < 0.3:
                yield admin.create_table(_BRIEF, rng.getrandbits(60), shards=1, replicas=3)
            elif draw < 0.5 and key.startswith(b"t/"):
                yield op.delete(key, table=table)
            elif draw < 0.5:
                yield op.expire(key, ttl_ms / 1_000 or None, table=table)
            else:
                version = yield from result_of(op.put(key, value, table=table, ttl_s=ttl_ms / 1_000 or None))
                if table != _BRIEF and key.startswith(b"b/"):
                    self._versions[table, key] = version

    def _next(self) -> None:
        writer = int(self._rng.random() < 0.2)
        self._start(writer, lambda: self._record(writer))
        self._start(3, self._compare_spares)

    def _compare_spares(self) -> Steps[None]:
        """Read a snapshot with long pauses, and require the rows that its leaders have pinned."""
        with suppress(ZkvError):
            snapshot = yield from result_of(SnapshotRequest(_TABLES, wants_spares=True))
            with suppress(ZkvError):
                for table in _TABLES:
                    yield from self._compare_table(snapshot, table)
            yield CloseRequest(snapshot.number)

    def _compare_table(self, snapshot: OpenSnapshot, table: str) -> Steps[None]:
        if not all(pin.info.shard in snapshot.with_spares for pin in snapshot.tables[table][1]):
            return
        # A read by numbers uses up the pins of the leaders, so the read by keys continues on followers.
        of_leaders = yield from _read_entries(TableReader(snapshot, table, headers=True), 0, by_key=False)
        of_spares = yield from _read_entries(
            TableReader(snapshot, table, headers=True), self._rng.random() / 2, by_key=True
        )
        if of_leaders != of_spares:
            raise InvariantViolation(f"the leaders of {table} have pinned {of_leaders}, but followers {of_spares}")

    def _record(self, writer: int) -> Steps[None]:
        markers = {marker for load in self._transfers for marker, effect in load.effects.items() if effect == "done"}
        versions = dict(self._versions)
        previous = self._last.pop(writer) if writer in self._last else self._resumed()
        with suppress(ZkvError):
            point = yield from self._until_killed(record_point(self._recorder, previous))
            self._last[writer] = point if self._rng.random() < 0.97 else None  # then a full backup is due
            state = self.files.restored(point)
            self._check_writes(point, state, markers, versions)
            if self._rng.random() < 0.3:
                snapshot, later = yield from read_cluster()
                _check_unchanged(point, state, snapshot, later)

    def _resumed(self) -> Point | None:
        points = Timeline(self.files.content).restorable
        return checked_segment(self.files.reading, points[-1])[0] if points else None

    def _until_killed(self, steps: Steps[Point]) -> Steps[Point]:
        """Run a backup writer's steps and return its point, unless a random kill stops it and raises Unavailable.

        After a kill its snapshots are closed, because the connection of a killed writer would no longer renew them.
        """
        answer: Any = None
        snapshots: list[int] = []
        while self._rng.random() >= _KILLED:
            try:
                request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
            except StopIteration as end:
                point: Point = end.value
                return point
            answer = yield from _result_or_error(request)
            snapshots += [answer.number] if isinstance(answer, OpenSnapshot) else []
        steps.close()
        for number in snapshots:
            yield CloseRequest(number)
        raise Unavailable("the writer was killed")

    def _check_writes(
        self, point: Point, state: State, markers: set[bytes], versions: dict[tuple[str, bytes], int]
    ) -> None:
        total = sum([int(state[account].value) for account in ACCOUNTS if account in state])
        one, other = ({key for table, key in state if table == name and key.startswith(MARKERS)} for name in _TABLES)
        if total or one != other:
            raise InvariantViolation(f"the point {point.name.file} has the sum {total}, and {one ^ other} in part")
        lost = [key for key, version in versions.items() if key not in state or state[key].version < version]
        if lost or markers - one:
            raise InvariantViolation(f"the point {point.name.file} lacks the writes of {lost or markers - one}")

    def compare_last(self) -> Steps[str]:
        """Take a point between two equal snapshots, and return how it differs from them, or "" if it is equal.

        Rows that expire soon are not compared. If no such point can be taken in 20 tries, the result says why.
        """
        detail = "the rows keep changing"
        for _ in range(_FINAL_TRIES):
            try:
                _, before = yield from read_cluster()
                point = yield from record_point(self._recorder, self._resumed())
                _, after = yield from read_cluster()
            except ZkvError as error:
                detail = str(error)
                continue
            if _lasting(before) == _lasting(after):
                different = _lasting(after) ^ _lasting(self.files.restored(point))
                return f"the last point and the cluster differ in {sorted(different)}" if different else ""
        return f"no last point could be taken: {detail}"


def check_backups(world: World, client: SimClient, load: BackupLoad) -> str:
    """Take a last backup point after the faults, and compare it with the cluster.

    Return "" if both are equal. Otherwise return how they differ, or why no point could be taken.
    """
    operation = SimOperation(world, client, load.compare_last(), lambda: 10_000)
    has_ended = world.run(world.now_us + _FINAL_US, lambda: not operation.is_running)
    return str(operation.result) if has_ended else "the last point of the continuous backup does not end"


def _result_or_error(request: Request[Any]) -> Generator[Request[Any], Any, object]:
    try:
        return (yield request)
    except ZkvError as error:
        return error


def read_cluster() -> Steps[tuple[OpenSnapshot, State]]:
    """Read the rows of all tables from one snapshot. Return the snapshot, which is closed by then, and the rows."""
    snapshot = yield from result_of(SnapshotRequest())
    state: State = {}
    failure = None
    try:
        for table in snapshot.tables:
            state |= yield from _read_table(snapshot, table)
    except ZkvError as error:
        failure = error
    yield CloseRequest(snapshot.number)
    if failure is not None:
        raise failure
    return snapshot, state


def _read_table(snapshot: OpenSnapshot, table: str) -> Steps[State]:
    reader = TableReader(snapshot, table)
    state: State = {}
    while (request := reader.next_request()) is not None:
        page = yield from result_of(request)
        reader.add_page(page)
        for key, value, version, ttl_s in page.entries:
            state[table, key] = Row(value, version, round((ttl_s or 0) * 1_000))
    return state


def _read_entries(reader: TableReader, pause_s: float, *, by_key: bool) -> Steps[list[SnapshotEntry]]:
    entries: list[SnapshotEntry] = []
    while (request := reader.next_request()) is not None:
        request.after = request.after if by_key else None
        page = yield from result_of(request)
        reader.add_page(page)
        entries += page.entries
        yield Pause(pause_s)
    return entries


def _lasting(state: State) -> set[tuple[str, bytes, bytes, int]]:
    """Return the rows that do not expire soon, with their TTLs rounded to days."""
    return {
        (table, key, row.value, round(row.ttl_ms / _DAY_MS))
        for (table, key), row in state.items()
        if not 0 < row.ttl_ms < _DAY_MS // 2
    }


def _check_unchanged(point: Point, state: State, snapshot: OpenSnapshot, later: State) -> None:
    positions = dict(point.tables)
    for table, key, value, _ in sorted(_lasting(later)):
        info = snapshot.tables[table][0]
        own = [shard for shard in positions.get(info.table, ()) if shard.start <= partition_key(info.partitioner, key)]
        found = state.get((table, key))
        if own and later[table, key].version <= own[-1].counter and (found is None or found.value != value):
            raise InvariantViolation(f"the point {point.name.file} has {found} for {key!r} of {table}, not {value!r}")
