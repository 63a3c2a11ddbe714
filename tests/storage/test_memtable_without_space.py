"""A memtable keeps all changes while its engine has no space, and the engine's files keep whole batches (rule 6)."""

import random
from concurrent.futures import Future

import pytest

from zkv.core.shard.key_layout import WriteBatch
from zkv.storage.errors import CorruptionError, EngineWaits
from zkv.storage.memory import MemoryEngine
from zkv.storage.memtable import InlineExecutor, Memtable

pytestmark = pytest.mark.rule(6)

LAST = b"\xff" * 8
ROWS: WriteBatch = {b"row%d" % number: b"value" for number in range(10)}


class FillingEngine(MemoryEngine):
    """Refuses writes and flushes while `is_full`."""

    is_full = False

    def apply(self, changes: WriteBatch) -> None:
        if self.is_full:
            raise EngineWaits("no space")
        super().apply(changes)

    def flush(self) -> None:
        if self.is_full:
            raise EngineWaits("no space")
        super().flush()


def settle(memtable: Memtable) -> None:
    while memtable.run_background_work(idle=True):
        pass


@pytest.mark.parametrize("piece_rows", [0, 2])
def test_no_change_is_lost_while_space_comes_and_goes(piece_rows: int) -> None:
    rng, engine, expected = random.Random(1), FillingEngine(), MemoryEngine()
    memtable = Memtable(engine, InlineExecutor(), generation_rows=8, piece_rows=piece_rows, unflushed_bytes=200)
    for number in range(600):
        if rng.random() < 0.1:
            engine.is_full = not engine.is_full
        if rng.random() < 0.3:
            memtable.try_again()
        changes = {b"row%02d" % rng.randrange(40): rng.choice((None, b"%d" % number)) for _ in range(3)}
        for rows in (memtable, expected):
            rows.apply(changes)
            if number % 25 == 0:
                rows.delete_range(b"row10", b"row20")
        memtable.run_background_work(idle=rng.random() < 0.3)
        assert list(memtable.scan(b"", LAST)) == list(expected.scan(b"", LAST))
        assert memtable.get(b"row15") == expected.get(b"row15")
    engine.is_full = False
    memtable.try_again()
    settle(memtable)
    assert not memtable.lacks_space
    assert list(engine.scan(b"", LAST)) == list(expected.scan(b"", LAST))


def test_failed_flush_does_not_count_and_is_repeated() -> None:
    engine = FillingEngine()
    memtable = Memtable(engine, InlineExecutor())
    memtable.apply(ROWS)
    settle(memtable)
    engine.is_full, flush = True, memtable.request_flush()
    settle(memtable)
    assert (memtable.is_flushed(flush), memtable.lacks_space, memtable.may_reclaim) == (False, True, False)
    engine.is_full = False
    memtable.try_again()
    settle(memtable)
    assert (memtable.is_flushed(flush), memtable.lacks_space, engine.on_disk(b"row0")) == (True, False, b"value")


@pytest.mark.parametrize("writes_whole", [False, True])
def test_flush_of_the_engine_itself_leaves_whole_memtables_or_is_refused(*, writes_whole: bool) -> None:
    engine = MemoryEngine()
    memtable = Memtable(engine, InlineExecutor(), piece_rows=3)
    memtable.writes_whole = writes_whole
    memtable.apply(ROWS)
    counts = []
    while memtable.run_background_work(idle=True):
        counts.append(len(list(engine.scan(b"", LAST))))
        assert memtable.may_reclaim is (counts[-1] == len(ROWS))
        if counts[-1] in (0, len(ROWS)):
            Memtable(engine, InlineExecutor())
        else:
            with pytest.raises(CorruptionError, match="incomplete"):
                Memtable(engine, InlineExecutor())
    assert counts == ([0, 10] if writes_whole else [0, 3, 6, 9, 10])


def test_nothing_is_written_during_a_blocking_job() -> None:
    engine, job = MemoryEngine(), Future[None]()
    memtable = Memtable(engine, InlineExecutor())
    memtable.wait_for(job)
    memtable.apply(ROWS)
    settle(memtable)
    assert engine.get(b"row0") is None
    job.set_result(None)
    settle(memtable)
    assert engine.get(b"row0") == b"value"
