"""The storage of a simulated process: durable state, flush times and the effects of a crash.

The log is the real one, on files in memory (`SimulatedDisk`). After a crash, unflushed writes may be kept, lost or
torn. The real recovery must also find flipped bits, and files that are shortened or gone. The state engine loses any
number of its newest unflushed batches.

`SimulatedDataDir.expected_log` is a second record of the log's content. Every recovery is compared with it.
"""

import random
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from zkv import limits
from zkv.core.multiraft.kept_log import Contents, FileWork
from zkv.core.multiraft.multiraft import Effects
from zkv.core.node.repair.outdated_engine import RECORDS, compare_with_log
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.ready import EntryId
from zkv.ids import ReplicaId
from zkv.lab.sim.environment.disk import PowerLoss, SimulatedDisk
from zkv.lab.sim.environment.ingesting_engine import IngestingEngine
from zkv.lab.sim.environment.kept_log import SimulatedKeptLog
from zkv.lab.sim.environment.world import InvariantViolation, World
from zkv.storage import kept_files, segment_format
from zkv.storage.errors import CorruptionError, DiskFull, FlushFailed
from zkv.storage.kept_files import KeptFiles
from zkv.storage.log import Log
from zkv.storage.memory import MemoryEngine
from zkv.storage.replay import RecoveredReplica, Replay
from zkv.storage.salvage import lose_ranges
from zkv.storage.segment_file import SUFFIX
from zkv.storage.segment_format import HEADER_BYTES

_LOG = Path("log")
_FREE_SPACE_CHECK_MS = 500
_CONFIRM_MS = 1_000
_POLL_MS = 20  # how often a process that waits only for its disk checks it
_APPEND_CALLS, _NEW_SEGMENT_CALLS = 4, 9  # a write to the log makes at most so many calls to the disk
_NOTHING = LogBatch(())
_EMPTY_BODY = msgspec.msgpack.encode(_NOTHING)
_NEVER_MS = 1 << 62
_AFTER_ALL_KEYS = b"\xff"  # each key of an engine begins with a letter


@dataclass(slots=True)
class DiskSpeed:
    """Duration of a flush. With `stall_probability`, a flush takes up to `stall_us_max` instead.

    A batch whose flush takes less than `inline_us` is flushed within its turn, as on a fast real disk.

    `aimed_checkpoints` is the probability that a checkpoint is due just when a batch has a new term, a vote, a snapshot
    or a deletion. Unless it is 0, a checkpoint is also due for each batch that replaces entries.
    """

    flush_us: int = 500
    stall_probability: float = 0.0
    stall_us_max: int = 0
    inline_us: int = 0
    aimed_checkpoints: float = 0.0

    def draw_us(self, rng: random.Random) -> int:
        """Draw the duration of one flush."""
        if self.stall_probability and rng.random() < self.stall_probability:
            return rng.randrange(self.stall_us_max // 4, self.stall_us_max)
        return int(self.flush_us * (0.5 + rng.random()))


class Kind(Enum):
    """The kinds of write to the log. CONFIRM is an empty record that confirms the last batch (rule 4)."""

    BATCH = 0
    CHECKPOINT = 1
    CONFIRM = 2


class _Job(NamedTuple):
    kind: Kind
    batch: LogBatch
    payload: bytes
    included: LogBatch | None = None  # the batch that a checkpoint is written in place of

    @property
    def awaited(self) -> LogBatch | None:
        """The batch of a turn that this write makes durable, if any."""
        return self.batch if self.kind is Kind.BATCH else self.included


class SimulatedDataDir:
    """The data directory of a process: its log files and its engine, which survive the end of the process.

    When the log is opened, its content must equal `expected_log`, or `possible_log` after an interrupted write.

    `incarnation` identifies the directory (rule 1). `was_damaged` is set by faults; only then may a start refuse it.
    """

    def __init__(self, incarnation: int, rng: random.Random) -> None:
        self.incarnation = incarnation
        self.cluster = 0
        self.engine = MemoryEngine()
        self.disk = SimulatedDisk(rng)
        self.is_below_reserve = False  # free space is below the reserve
        self.was_damaged = False
        self.unreadable: list[tuple[bytes, bytes]] = []  # ranges of the engine that the next start finds damaged
        self.start_error = ""  # why its process does not start
        self.expected_log = Replay()  # the content that the log must have
        self.possible_log: Replay | None = None  # or this content, if a crash interrupted a write that was completed
        self.deleted_replicas: set[ReplicaId] = set()  # replicas that were deleted here
        self._rng = rng
        self._segment_bytes = rng.choice([8_000, 40_000, 200_000])

    def open(self) -> tuple[Log, dict[ReplicaId, RecoveredReplica]]:
        """Open the log, check its content against `expected_log`, and return it with the recovered replicas.

        Raises CorruptionError, DiskFull, or InvariantViolation if the content is wrong.
        """
        if self.was_damaged and not self.disk.files(_LOG, SUFFIX):
            raise CorruptionError("the data directory has lost its log")  # as `DataDir.open` does
        log, found = Log.open(_LOG, segment_bytes=self._segment_bytes, disk=self.disk)
        for expected in (self.expected_log, self.possible_log):
            if expected is not None and expected.replicas == found.replicas:
                self.expected_log, self.possible_log = expected, None
                return log, _copy(expected).replicas
        raise InvariantViolation(f"the log opened without an error, but has other content: {found.replicas}")

    def copies(self) -> tuple[MemoryEngine, dict[ReplicaId, RecoveredReplica]]:
        """Return copies of the engine and of the log's content, from which the twin of a node is loaded."""
        engine = MemoryEngine()
        engine.apply(dict(self.engine.scan(b"", _AFTER_ALL_KEYS)))
        return engine, _copy(self.expected_log).replicas

    def replaces_entries(self, batch: LogBatch) -> bool:
        """Whether the batch replaces entries that are in the log, as it can after a change of the leader."""
        for item in batch.items:
            held = self.expected_log.replicas.get(item.replica)
            if held is not None and item.entries and item.entries[0].index <= held.last_index:
                return True
        return False

    def keep(self, job: _Job) -> None:
        """Add a completed write to `expected_log`, which every later recovery must match. A checkpoint replaces it."""
        if job.kind is Kind.CHECKPOINT:
            self.expected_log = Replay()
        self.expected_log.apply(job.batch)
        self.deleted_replicas.update(item.replica for item in job.batch.items if item.deleted)

    def may_keep(self, job: _Job) -> None:
        """Set `possible_log` for a write that a crash interrupted, so that recovery may find it or not."""
        self.possible_log = Replay() if job.kind is Kind.CHECKPOINT else _copy(self.expected_log)
        self.possible_log.apply(job.batch)

    def flip(self) -> str:
        """Flip a random bit of the log, mark the directory as damaged, and return a description.

        If the drawn byte is in an unconfirmed last record, where recovery cannot detect damage (rule 4), nothing
        changes and the result is "".
        """
        paths = sorted(self.disk.files(_LOG, SUFFIX))
        path = self._rng.choice(paths)
        data = self.disk.read(path)
        excluded = _unconfirmed(data) if path == paths[-1] else range(0)
        offset = self._rng.randrange(len(data) if self._rng.random() < 0.2 else _used(data))
        if offset in excluded:
            return ""
        self.disk.flip(path, offset)
        self.was_damaged = True
        return f"a bit of byte {offset} of {path.name} is flipped"

    def cut_file(self) -> str:
        """Shorten, empty or delete a file of the log or of the kept log, and return a description."""
        segments = sorted(self.disk.files(_LOG, SUFFIX))
        any_file = self._rng.choice(segments + self.disk.files(_LOG, kept_files.SUFFIX))
        path = self._rng.choice([segments[-1], any_file])
        self.was_damaged = self.was_damaged or path in segments
        if self._rng.random() < 0.4:
            self.disk.lose(path)
            return f"{path.name} is gone"
        data = self.disk.read(path)
        size = self._rng.randint(0, self._rng.choice([0, _used(data), _used(data), len(data)]))
        self.disk.shorten(path, size)
        return f"{path.name} is cut to {size} bytes"

    def salvage(self, logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
        """Lose the `unreadable` ranges and mark the damaged replicas, as `zkv.storage.salvage` does in its copy."""
        if self.unreadable:
            lose_ranges(self.engine, self.unreadable, logs)
            self.unreadable = []

    def examine(self, logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
        """Compare the engine with the log, as each real start does. Neither a crash nor a salvage may fail that."""
        records = {key: value for start, end in RECORDS for key, value in self.engine.scan(start, end)}
        if not self.was_damaged and compare_with_log(records, logs):
            raise InvariantViolation("an undamaged engine counts as older than the log allows")

    def lose_rows(self) -> str:
        """Empty the state engine but keep the log (rule 1). Mark the directory as damaged; return a description."""
        self.engine = MemoryEngine()
        self.was_damaged = True
        return "its state rows are lost"


def _copy(log: Replay) -> Replay:
    copied = Replay()
    for replica, held in log.replicas.items():
        copied.replicas[replica] = replace(held, entries=list(held.entries))
    return copied


def _used(data: bytes) -> int:
    return max(HEADER_BYTES, len(data.rstrip(b"\0")))


def _unconfirmed(data: bytes) -> range:
    """Return the byte range of a segment's last record, or an empty range if that record only confirms the others."""
    header = segment_format.decode_header(data)
    ends = [HEADER_BYTES]
    last = b""
    if header is not None:
        for end, body in segment_format.records(data, header):
            ends.append(end)
            last = body
    return range(ends[-2], ends[-1]) if len(ends) > 1 and last != _EMPTY_BODY else range(0)


class Owner(Protocol):
    """The `MultiRaft` that owns the rows and the log. It provides what a flush or checkpoint writes."""

    def engine_flush_begins(self) -> None: ...
    def engine_flushed(self) -> None: ...
    def checkpoint_points(self) -> dict[ReplicaId, EntryId]: ...
    def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch | None: ...


class SimulatedStore:
    """A running process's access to its data directory, like `zkv.server.store`: one flush at a time, in order.

    The constructor raises the errors of the log. `wake` asks the process for a turn when a flush has ended. `failed` is
    called when a flush fails, which ends the process for good.
    """

    def __init__(
        self,
        world: World,
        data_dir: SimulatedDataDir,
        rng: random.Random,
        speed: DiskSpeed,
        *,
        wake: Callable[[], None],
        failed: Callable[[], None],
    ) -> None:
        self.data_dir = data_dir
        self.engine = data_dir.engine
        self.log, self.recovered = data_dir.open()
        data_dir.salvage(self.recovered)
        data_dir.examine(self.recovered)
        files = KeptFiles(data_dir.disk, _LOG, data_dir.incarnation)
        self.kept = SimulatedKeptLog(world, files, random.Random(data_dir.incarnation), wake, lambda: self._closed)
        self.full = False
        self.on_drop: Callable[[bytes, bytes], None] = lambda start, end: None  # a range is deleted between turns
        self.checkpoint_bytes = rng.choice([4_000, 30_000, 300_000])
        self._world = world
        self._rng = rng
        self._speed = speed
        self._wake = wake
        self._failed = failed
        self._jobs: deque[_Job] = deque()
        self._held_back: LogBatch | None = None  # a batch that waits for a checkpoint, until the turn ends
        self._found_full: LogBatch | None = None  # a batch to be written again when there is space
        # The log positions of a checkpoint that waits for the engine flush.
        self._points: Mapping[ReplicaId, EntryId] | None = None
        self._engine_flushed = False
        self._is_aimed = False  # the batch that is held back gets a checkpoint, however short the log is
        self._host_wants_flush = False
        self._host_flush_runs = False
        self._host_flush_ended = False
        self._finished = False  # a batch has been flushed and not yet reported
        self._closed = False
        self._confirmed = True
        self._flushed_ms = 0
        self._space_checked_ms = 0
        self._background_work_ms = 0

    @property
    def backlogged(self) -> bool:
        """Whether the engine counts as backlogged. The simulated one does while it is being flushed."""
        return self._host_flush_runs or self._points is not None

    @property
    def holds_back(self) -> bool:
        """Whether the last batch waits for a checkpoint, until `run_background_work`."""
        return self._held_back is not None

    @property
    def has_flushed(self) -> bool:
        """Whether a batch flush has finished that `flushed` has not reported yet. This does not reset it."""
        return self._finished

    def is_stalled(self, now_ms: int) -> bool:
        """Whether a batch has been in flight, or has waited for free space, for at least DISK_STALL_MS."""
        return self._in_flight and now_ms - self._flushed_ms >= limits.DISK_STALL_MS

    def writes_at_once(self, now_ms: int) -> bool:
        """Whether a batch can be flushed now, because no checkpoint is due."""
        return not self._is_log_due()

    def write(self, effects: Effects, now_ms: int) -> None:
        """Start to flush the turn's log batch, if it has one.

        A fast flush ends within this call. If a checkpoint is due, the batch waits for `run_background_work`.
        """
        if effects.log is not None:
            assert not self._in_flight, "two batches are in flight"
            self._confirmed = False
            self._flushed_ms = now_ms
            self._is_aimed = self._aims_at(effects.log)
            if self._is_aimed or self._is_log_due():
                self._held_back = effects.log
            elif self._flushes_inline():
                self._complete(_Job(Kind.BATCH, effects.log, Log.encode(effects.log)))
            else:
                self._submit(Kind.BATCH, effects.log)

    def apply(self, effects: Effects) -> None:
        """Write the turn's changes to the engine, and delete its ranges, some at once and some after a delay.

        A requested engine flush starts in `run_background_work`.
        """
        if effects.blocks and isinstance(self.engine, IngestingEngine):
            self.engine.expect_blocks(effects.blocks)
        if effects.changes:
            self.engine.apply(effects.changes)
        for start, end in effects.delete_now:
            self.engine.delete_range(start, end)
        if effects.delete_later:
            self._world.after(self._speed.draw_us(self._rng), lambda: self._drop(effects.delete_later))
        self._host_wants_flush = self._host_wants_flush or effects.flush_engine

    def flushed(self) -> bool:
        """Whether a batch flush has finished since the last call."""
        finished, self._finished = self._finished, False
        return finished

    def run_background_work(
        self, host: Owner, exchange_kept: Callable[[Contents, int], FileWork | None], now_ms: int
    ) -> None:
        """Do the work between turns: flush the engine, check the free space, and take checkpoints of the log.

        It also starts a batch that has waited for a checkpoint, and retries one that found the disk full.
        """
        self._background_work_ms = now_ms
        if self._host_flush_ended or self._host_wants_flush:
            self._flush_for(host)
        if now_ms - self._space_checked_ms >= _FREE_SPACE_CHECK_MS:
            self._space_checked_ms = now_ms
            self.full = self.data_dir.is_below_reserve
            if self._found_full is not None:
                batch, self._found_full = self._found_full, None
                self._submit(Kind.BATCH, batch)
        if self._is_aimed and self._points is None:
            self._points = host.checkpoint_points()
            self._flush_engine(self.engine.mark)
        self._is_aimed = False
        self._maintain_log(host, now_ms)
        self.kept.run(exchange_kept, full=self.full)
        if self._held_back is not None:
            batch, self._held_back = self._held_back, None
            self._submit(Kind.BATCH, batch)

    def _aims_at(self, batch: LogBatch) -> bool:
        """Draw whether a checkpoint is due at this batch; see `DiskSpeed`."""
        probability = self._speed.aimed_checkpoints
        if not probability:
            return False
        if self.data_dir.replaces_entries(batch):
            return True
        return any(item.hard_state or item.deleted for item in batch.items) and self._rng.random() < probability

    def _flushes_inline(self) -> bool:
        """Draw whether this batch is flushed within its turn. It never is while another write is in flight.

        Nor is a failing flush: it ends the process, which the simulator can do only between turns.
        """
        speed = self._speed
        if not speed.inline_us or self._jobs or self.data_dir.disk.failing:
            return False
        return speed.draw_us(self._rng) < speed.inline_us

    def _is_log_due(self) -> bool:
        """Whether the next step of a checkpoint is due: its start, or its write after the engine's flush.

        No batch may be in flight during such a step, so the next batch waits. It is False while a write is in flight.
        """
        if self._jobs:
            return False
        is_due = self.log.bytes_since_checkpoint >= self.checkpoint_bytes
        return self._engine_flushed if self._points is not None else is_due

    def _maintain_log(self, host: Owner, now_ms: int) -> None:
        if self._jobs or self._finished or self._found_full is not None:
            return
        if self._points is not None and not (self._host_wants_flush or self._host_flush_runs):
            self._checkpoint(host, self._points)
        elif self._points is not None:
            return
        elif self.log.bytes_since_checkpoint >= self.checkpoint_bytes:
            self._points = host.checkpoint_points()
            mark = self.engine.mark
            self._world.after(self._speed.draw_us(self._rng), lambda: self._flush_engine(mark))
        elif not self._confirmed and now_ms - self._flushed_ms >= _CONFIRM_MS:
            self._confirmed = True
            self._submit(Kind.CONFIRM, _NOTHING)

    def next_ms(self) -> int:
        """When `run_background_work` is next needed, if no turn comes first."""
        if self._found_full is not None or self.full != self.data_dir.is_below_reserve:
            return self._space_checked_ms + _FREE_SPACE_CHECK_MS
        confirm_ms = _NEVER_MS if self._confirmed else self._flushed_ms + _CONFIRM_MS
        return max(confirm_ms, self._background_work_ms + _POLL_MS) if self._jobs else confirm_ms

    def crash(self, *, power: bool) -> None:
        """End the process at once, during its current log write. The engine loses some of its unflushed batches.

        With `power`, the machine loses power, so unflushed log writes may be lost or torn too.
        """
        self._closed = True
        if self._jobs:
            job = self._jobs[0]
            is_append = job.kind is not Kind.CHECKPOINT and self.log.has_room(job.payload)
            calls = _APPEND_CALLS if is_append else _NEW_SEGMENT_CALLS
            self.data_dir.disk.cut_power_within(self._rng.randint(0, calls))
            try:
                self._put(job)
            except PowerLoss, DiskFull, FlushFailed:
                self.data_dir.may_keep(job)
        if power:
            self.data_dir.disk.lose_power()
        else:
            self.data_dir.disk.end_process()
        self.engine.crash(self._rng.randrange(0, self.engine.unflushed + 1))  # unflushed batches were in memory

    def stop(self) -> None:
        """Stop cleanly: finish the log writes in flight, and flush the engine.

        A full disk drops the remaining writes. A failed flush calls `failed`, and the engine is not flushed.
        """
        self._closed = True
        for job in self._jobs:
            try:
                self._put(job)
            except DiskFull:
                break
            except FlushFailed:
                self._failed()
                return
        self.data_dir.disk.end_process()
        self.engine.flush()

    @property
    def writing(self) -> bool:
        """Whether a batch is being flushed or waits for free space. It is False once the process has ended."""
        return self._in_flight and not self._closed

    @property
    def _in_flight(self) -> bool:
        return self._found_full is not None or any(job.awaited is not None for job in self._jobs)

    def _drop(self, ranges: list[tuple[bytes, bytes]]) -> None:
        if not self._closed:
            for start, end in ranges:
                self.engine.delete_range(start, end)
                self.on_drop(start, end)

    def _flush_for(self, host: Owner) -> None:
        """Tell the host if its engine flush has ended, and start the next one if the host has requested it."""
        if self._host_flush_ended:
            self._host_flush_runs = self._host_flush_ended = False
            host.engine_flushed()
            self._wake()
        if self._host_wants_flush and not self._host_flush_runs:
            self._host_wants_flush, self._host_flush_runs = False, True
            host.engine_flush_begins()
            mark = self.engine.mark
            self._world.after(self._speed.draw_us(self._rng), lambda: self._end_host_flush(mark))

    def _end_host_flush(self, mark: int) -> None:
        if not self._closed:
            self.engine.flush_to(mark)
            self._host_flush_ended = True
            self._wake()

    def _checkpoint(self, host: Owner, points: Mapping[ReplicaId, EntryId]) -> None:
        record = host.checkpoint(points) if self._engine_flushed else None
        if record is not None:
            self._points, self._engine_flushed = None, False
            included, self._held_back = self._held_back, None
            self._enqueue(_Job(Kind.CHECKPOINT, record, Log.encode(record), included))

    def _flush_engine(self, mark: int) -> None:
        """End the engine flush of a checkpoint: make the changes up to `mark` durable, and wake the process."""
        if not self._closed:
            self.engine.flush_to(mark)
            self._engine_flushed = True
            self._wake()

    def _submit(self, kind: Kind, batch: LogBatch) -> None:
        self._enqueue(_Job(kind, batch, Log.encode(batch)))

    def _enqueue(self, job: _Job) -> None:
        self._jobs.append(job)
        if len(self._jobs) == 1:
            self._world.after(self._speed.draw_us(self._rng), self._finish)

    def _finish(self) -> None:
        if self._closed:
            return
        job = self._jobs.popleft()
        if self._jobs:
            self._world.after(self._speed.draw_us(self._rng), self._finish)
        self._complete(job)
        if not self._closed:
            self._wake()

    def _complete(self, job: _Job) -> None:
        try:
            self._put(job)
        except DiskFull:
            self.full = True
            self._found_full = job.awaited
        except FlushFailed:
            self._closed = True
            self._failed()
        else:
            self._finished = self._finished or job.awaited is not None

    def _put(self, job: _Job) -> None:
        """Write the job to the log, and record it as durable."""
        if job.kind is Kind.CHECKPOINT:
            self.log.checkpoint(job.payload)
        else:
            self.log.write(job.payload)
        self.data_dir.keep(job)
