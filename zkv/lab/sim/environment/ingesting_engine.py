"""The real `IngestingMemtable` in a simulated node, with memtables so small that blocks of one row are ingested."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future
from random import Random
from typing import Final

from zkv.core.shard.blocks import WrittenBlock
from zkv.core.shard.key_layout import PinnedRange, WriteBatch
from zkv.lab.sim.environment.disk import SimulatedDisk
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.storage.engine import PRIVATE_PREFIX
from zkv.storage.errors import EngineWaits
from zkv.storage.ingestion import IngestingMemtable
from zkv.storage.memory import MemoryEngine

_FAILED_FILES: Final = 0.01  # the share of the calls that fail although the disk has space
_SINGLE_ROWS: Final = 0.5  # the share of the batches whose rows count as blocks, so that more crashes meet an ingestion
_LATE_BATCHES: Final = 0.02  # the share of the batches that come a minute later, which ends a pause of the ingestion


class _FlushExecutor(Executor):
    """Runs a flush at once, but reports a lack of space only in its result, as a thread does."""

    def submit[T](self, fn: Callable[..., T], /, *args: object, **kwargs: object) -> Future[T]:
        future: Future[T] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except EngineWaits as error:
            future.set_exception(error)
        return future


class _StoredRows(MemoryEngine):
    """An engine with its `RowFiles`. As in RocksDB, ingested rows are durable before earlier unflushed batches."""

    def __init__(self, is_full: Callable[[], bool], rng: Random) -> None:
        super().__init__()
        self._is_full = is_full
        self._rng = rng
        self._staged: WriteBatch = {}

    def flush(self) -> None:
        if self.unflushed and self._is_full():
            raise EngineWaits("the disk is full")
        super().flush()

    def add(self, keys: list[bytes], rows: WriteBatch, *, ends_file: bool) -> bool:
        del ends_file
        self._staged.update({key: rows[key] for key in keys})
        return self._can_write()

    def ingest(self) -> bool:
        if not self._can_write():
            return False
        self._set(self._staged)
        for replaced in self._undo:
            replaced.update(self._staged)
        self._staged = {}
        return True

    def discard(self) -> None:
        self._staged = {}

    def _can_write(self) -> bool:
        return not self._is_full() and self._rng.random() >= _FAILED_FILES


class IngestingEngine(MemoryEngine):
    """Repeats each change in the real memtable, and raises InvariantViolation if a read from there differs.

    The memtable takes a few steps after each batch, and decides what a crash leaves. On a full disk, its files and its
    own flushes fail. A flush that the node awaits always finds space, as in `MemoryEngine`.
    """

    def __init__(self, disk: SimulatedDisk, rng: Random) -> None:
        super().__init__()
        self._rng = rng
        self._now_s = 0.0
        self._is_awaited = False
        self._stored = _StoredRows(lambda: disk.full and not self._is_awaited, rng)
        self._memtable = self._new_memtable()

    def _new_memtable(self) -> IngestingMemtable:
        return IngestingMemtable(
            self._stored,
            _FlushExecutor(),
            self._stored,
            generation_rows=self._rng.choice([4, 4, 8]),
            piece_rows=self._rng.choice([1, 3]),
            clock=lambda: self._now_s,
        )

    def get(self, key: bytes) -> bytes | None:
        value = self._memtable.get(key)
        if value != self._rows.get(key):
            raise InvariantViolation(f"the memtable has a wrong value of {key!r}")
        return value

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        if list(self._memtable.scan(start, end, reverse=reverse)) != list(super().scan(start, end, reverse=reverse)):
            raise InvariantViolation(f"the memtable has wrong rows from {start!r} to {end!r}")
        return super().scan(start, end, reverse=reverse)

    def pin(self, start: bytes, end: bytes) -> PinnedRange:
        return self._memtable.pin(start, end)

    def expect_blocks(self, blocks: Iterable[WrittenBlock]) -> None:
        """Tell the memtable the blocks of the next batch."""
        self._memtable.expect_blocks(blocks)

    def apply(self, changes: WriteBatch) -> None:
        super().apply(changes)
        if self._rng.random() < _LATE_BATCHES:
            self._now_s += 60.0
        if self._rng.random() < _SINGLE_ROWS:
            self.expect_blocks([WrittenBlock(key, key) for key in changes if key.startswith(b"r")])
        self._memtable.apply(changes)
        for _ in range(self._rng.randrange(4)):
            self._step()

    def delete_range(self, start: bytes, end: bytes) -> None:
        super().apply({key: None for key, _ in self.scan(start, end)})
        self._memtable.delete_range(start, end)

    def flush(self) -> None:
        self.flush_to(self.mark)

    def flush_to(self, mark: int) -> None:
        super().flush_to(mark)
        number, self._is_awaited = self._memtable.request_flush(), True
        while not self._memtable.is_flushed(number):
            self._step()
        self._is_awaited = False

    def crash(self, survivors: int) -> None:
        """Crash after `survivors` steps of a flush. Whole batches must remain, in order, with all flushed ones."""
        self._memtable.request_flush()
        for _ in range(survivors):
            self._step()
        self._stored.discard()
        self._stored.crash(0)
        durable = dict(self._stored.scan(b"", PRIVATE_PREFIX))
        while self._rows != durable:
            if not self._undo:
                raise InvariantViolation("a crash has left a part of a batch, or has lost an earlier or flushed one")
            self._set(self._undo.pop())
        self._undo.clear()
        self._memtable = self._new_memtable()

    def _step(self) -> None:
        self._memtable.try_again()
        self._memtable.run_background_work()
