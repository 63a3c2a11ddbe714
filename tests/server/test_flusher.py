"""Both flushers have the same guarantees."""

import threading
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.polling import is_readable
from zkv.core.raft.messages import Entry, LogBatch, LogItem
from zkv.ids import ReplicaId
from zkv.net.wakeup import WakeupEvent
from zkv.server.flusher import CALM_AFTER_S, LARGE_BATCH_BYTES, STALL_S, Flush, Flusher, InlineFlusher
from zkv.storage import recovery
from zkv.storage.disk import Disk
from zkv.storage.errors import DiskFull, FlushFailed
from zkv.storage.log import Log

pytestmark = pytest.mark.timing

ONE = ReplicaId(1)
WAIT_S = 10


class GatedDisk(Disk):
    """A disk whose flushes block until `open` is set, and fail while `full` or `broken` is set."""

    def __init__(self) -> None:
        self.open = threading.Event()
        self.open.set()
        self.full = self.broken = False
        self.flushed_by: set[str] = set()

    def allocate(self, file: int, size: int) -> None:
        if self.full:
            raise DiskFull("no room")
        super().allocate(file, size)

    def flush(self, file: int) -> None:
        assert self.open.wait(WAIT_S)
        if self.broken:
            raise FlushFailed("EIO")
        self.flushed_by.add(threading.current_thread().name)
        super().flush(file)


@pytest.fixture
def disk() -> GatedDisk:
    return GatedDisk()


@pytest.fixture
def log(tmp_path: Path, disk: GatedDisk) -> Iterator[Log]:
    log, _ = Log.open(tmp_path, segment_bytes=4096, disk=disk)
    yield log
    log.close()


@pytest.fixture(params=[Flusher, InlineFlusher])
def flusher(request: pytest.FixtureRequest, log: Log) -> Iterator[Flush]:
    make: Callable[[Log], Flush] = request.param
    flusher = make(log)
    yield flusher
    flusher.close()


def payload(index: int, *, size: int = 10) -> bytes:
    return Log.encode(LogBatch((LogItem(ONE, entries=(Entry(1, index, 1, b"x" * size),)),)))


def finished(flusher: Flush, ticket: int) -> int:
    """Poll as the event loop does, until the ticket is done or an error is raised."""
    while (done := flusher.done()) < ticket:
        flusher.signal()
        assert is_readable(flusher, WAIT_S), f"ticket {ticket} is not done after {WAIT_S} s"
    return done


def indexes(folder: Path) -> list[int]:
    found = recovery.read(folder, Disk())
    assert found is not None
    return [entry.index for held in found.replay.replicas.values() for entry in held.entries]


def test_ticket_is_done_when_batch_is_on_disk(flusher: Flush, tmp_path: Path) -> None:
    assert flusher.done() == 0
    for index in range(1, 6):
        ticket = flusher.submit(payload(index))
        assert ticket == index
        assert finished(flusher, ticket) == ticket
        assert indexes(tmp_path) == list(range(1, index + 1))


def test_batches_finish_in_order(flusher: Flush, tmp_path: Path) -> None:
    tickets = [flusher.submit(payload(index)) for index in range(1, 101)]
    assert finished(flusher, tickets[-1]) == 100
    assert indexes(tmp_path) == list(range(1, 101))


def test_checkpoint_keeps_its_place_between_batches(flusher: Flush, log: Log, tmp_path: Path) -> None:
    flusher.submit(payload(1))
    head = LogBatch((LogItem(ONE, start=(1, 1), entries=(Entry(1, 2, 1, b""),)),))
    flusher.submit_checkpoint(Log.encode(head))
    finished(flusher, flusher.submit(payload(3)))
    assert indexes(tmp_path) == [2, 3]
    log.delete_obsolete()
    assert [path.name for path in tmp_path.iterdir()] == ["000000000002.log"]


@pytest.mark.interpreted
def test_done_clears_the_wakeup_of_a_thread_that_is_slow_to_go_on(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the loop would find the descriptor readable again and again, and keep the thread from the processor."""
    is_done, set_event = threading.Event(), WakeupEvent.set
    monkeypatch.setattr(WakeupEvent, "set", lambda event: (set_event(event), is_done.wait(0.2)))
    flusher = Flusher(log)
    ticket = flusher.submit(payload(1))
    assert is_readable(flusher, WAIT_S)
    assert flusher.done() == ticket
    assert not is_readable(flusher, 0)
    is_done.set()
    flusher.close()


def test_done_clears_the_wakeup(flusher: Flush) -> None:
    ticket = flusher.submit(payload(1))
    flusher.signal()
    assert is_readable(flusher, WAIT_S)
    assert flusher.done() == ticket
    assert not is_readable(flusher, 0)


def test_done_raises_failed_flush_and_later_writes_are_refused(flusher: Flush, disk: GatedDisk, tmp_path: Path) -> None:
    disk.broken = True
    ticket = flusher.submit(payload(1))
    flusher.submit(payload(2))
    with pytest.raises(FlushFailed, match="EIO"):
        finished(flusher, ticket)
    disk.broken = False
    ticket = flusher.submit(payload(3))
    with pytest.raises(FlushFailed, match="earlier"):
        finished(flusher, ticket)


@pytest.mark.rule(6)
def test_full_disk_drops_later_batches_until_resubmitted(flusher: Flush, disk: GatedDisk, tmp_path: Path) -> None:
    disk.full = True
    first = flusher.submit(payload(1, size=5_000))
    flusher.submit(payload(2))
    with pytest.raises(DiskFull):
        finished(flusher, first)
    disk.full = False
    flusher.submit(payload(1, size=5_000))
    finished(flusher, flusher.submit(payload(2)))
    assert indexes(tmp_path) == [1, 2]


def test_close_finishes_submitted_batches(log: Log, disk: GatedDisk, tmp_path: Path) -> None:
    flusher = Flusher(log)
    disk.open.clear()
    for index in range(1, 4):
        flusher.submit(payload(index))
    assert flusher.done() == 0  # `submit` did not wait for the disk
    disk.open.set()
    flusher.close()
    assert indexes(tmp_path) == [1, 2, 3]
    assert disk.flushed_by == {"flush", "MainThread"}  # MainThread created the log


def test_inline_flusher_is_done_when_submit_returns(log: Log, disk: GatedDisk) -> None:
    flusher = InlineFlusher(log)
    assert flusher.submit(payload(1)) == 1
    assert flusher.done() == 1
    assert disk.flushed_by == {"MainThread"}
    flusher.close()


class SlowDisk(Disk):
    """Each flush takes `cost_s` on the disk's own clock. Records the thread of each flush."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.cost_s = 0.0
        self.ran_in: list[str] = []

    def clock(self) -> float:
        return self.now_s

    def flush(self, file: int) -> None:
        self.now_s += self.cost_s
        self.ran_in.append(threading.current_thread().name)
        super().flush(file)


def test_short_flushes_run_inline_and_long_ones_in_thread(tmp_path: Path) -> None:
    disk = SlowDisk()
    log, _ = Log.open(tmp_path, segment_bytes=100_000, disk=disk)
    flusher = Flusher(log, inline_below_s=0.001, clock=disk.clock)
    places: dict[str, set[str]] = {}
    for name, cost_s in (("fast", 0.0002), ("slow", 0.004), ("fast again", 0.0002)):
        disk.cost_s = cost_s
        for _ in range(100):
            finished(flusher, flusher.submit(payload(1)))
        places[name] = set(disk.ran_in[-50:])
    flusher.close()
    log.close()
    assert places == {"fast": {"MainThread"}, "slow": {"flush"}, "fast again": {"MainThread"}}
    assert 0.0001 < flusher.cost_s < 0.0003


@pytest.mark.parametrize("sign", ["large batch", "stall"])
def test_no_flush_blocks_the_loop_while_the_disk_is_busy(tmp_path: Path, sign: str) -> None:
    disk = SlowDisk()
    log, _ = Log.open(tmp_path, segment_bytes=100_000, disk=disk)
    flusher = Flusher(log, inline_below_s=0.001, clock=disk.clock)
    disk.cost_s = STALL_S if sign == "stall" else 0
    finished(flusher, flusher.submit(payload(1) if sign == "stall" else bytes(LARGE_BATCH_BYTES)))
    disk.cost_s = 0
    for later_s in (CALM_AFTER_S - 1, 2):
        disk.now_s += later_s
        finished(flusher, flusher.submit(payload(1)))
    flusher.close()
    log.close()
    assert disk.ran_in[-2:] == ["flush", "MainThread"]


def test_submit_with_other_clients_waits_only_for_short_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gate = GatedDisk()
    log, _ = Log.open(tmp_path, segment_bytes=100_000, disk=gate)
    flusher = Flusher(log, inline_below_s=WAIT_S)
    flusher.has_other_clients = True
    gate.flushed_by.clear()
    gate.open.clear()
    stalled = flusher.submit(payload(1))  # must return while the disk stalls
    assert flusher.done() < stalled
    gate.open.set()
    finished(flusher, stalled)
    monkeypatch.setattr("zkv.server.flusher.WAIT_S", WAIT_S)
    for index in range(2, 12):
        assert flusher.submit(payload(index)) == flusher.done()
    flusher.close()
    log.close()
    assert gate.flushed_by == {"flush"}
    assert indexes(tmp_path) == list(range(1, 12))


def test_inline_flush_does_not_overtake_threaded_one(tmp_path: Path) -> None:
    gate = GatedDisk()
    log, _ = Log.open(tmp_path, segment_bytes=4096, disk=gate)
    flusher = Flusher(log, inline_below_s=WAIT_S)
    gate.open.clear()
    checkpoint = flusher.submit_checkpoint(Log.encode(LogBatch(())))  # always runs in the thread
    last = flusher.submit(payload(1))
    assert flusher.done() < checkpoint
    gate.open.set()
    finished(flusher, last)
    flusher.close()
    log.close()
    assert indexes(tmp_path) == [1]


def test_unexpected_error_in_thread_is_raised_by_done(log: Log) -> None:
    """Otherwise all later batches would stay in flight for ever."""

    def broken(payload: bytes) -> None:
        raise OSError("bad file descriptor")

    log.write = broken  # type: ignore[method-assign]
    flusher = Flusher(log)
    ticket = flusher.submit(payload(1))
    with pytest.raises(FlushFailed, match="bad file descriptor"):
        finished(flusher, ticket)
    flusher.close()


@pytest.mark.parametrize("is_full", [False, True])
def test_awaited_flush_wakes_only_a_loop_that_has_not_seen_its_end(
    log: Log, disk: GatedDisk, monkeypatch: pytest.MonkeyPatch, is_full: bool
) -> None:
    monkeypatch.setattr("zkv.server.flusher.WAIT_S", WAIT_S)
    flusher = Flusher(log, inline_below_s=WAIT_S)
    flusher.has_other_clients, disk.full = True, is_full
    ticket = flusher.submit(payload(1, size=5_000))
    assert not is_readable(flusher, 0)
    flusher.signal()
    assert is_readable(flusher, 0)
    with pytest.raises(DiskFull) if is_full else nullcontext():
        assert flusher.done() == ticket
    flusher.close()
