"""The order of writes to log and state engine, and the conditions of a checkpoint (rule 5)."""

import shutil
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.polling import is_readable
from zkv.core.multiraft.multiraft import Effects
from zkv.core.raft.messages import Entry, EntryKind, HardState, LogBatch, LogItem
from zkv.core.raft.ready import EntryId
from zkv.ids import ReplicaId
from zkv.server.store import Store
from zkv.storage.data_dir import DataDir
from zkv.storage.disk import Disk
from zkv.storage.disk_reserve import file_sizes
from zkv.storage.errors import CorruptionError, DiskFull, FlushFailed
from zkv.storage.open_engine import Kind

pytestmark = pytest.mark.rule(4, 5, 6, 7)

ROWS = {b"r" + number.to_bytes(8, "big"): b"x" * 100 for number in range(5_000)}
LOGGED = LogBatch((LogItem(ReplicaId(1), start=EntryId(1, 1), hard_state=HardState(1, ReplicaId(1)), commit=1),))


class Owner:
    """Records the calls of the store."""

    def __init__(self) -> None:
        self.calls: list[str] = []

    def engine_flush_begins(self) -> None:
        self.calls.append("flush begins")

    def engine_flushed(self) -> None:
        self.calls.append("flushed")

    def checkpoint_points(self) -> dict[ReplicaId, EntryId]:
        self.calls.append("points")
        return {}

    def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch:
        self.calls.append("checkpoint")
        return LOGGED


@pytest.fixture(autouse=True)
def without_examination(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests log replicas that have no record in the engine."""
    monkeypatch.setattr("zkv.server.store.examine", lambda directory, logs: None)


def wait_for_engine(store: Store) -> None:
    """Wait for the thread that flushes the engine, so that the number of turns does not depend on the disk."""
    if store.engine._flushing is not None:
        store.engine._flushing[1].result()


def work_until(store: Store, owner: Owner, call: str, times: int = 1) -> None:
    now_ms = 0
    while owner.calls.count(call) < times:
        now_ms += 1
        assert now_ms < 20_000, owner.calls
        wait_for_engine(store)
        store.flushed()
        store.run_background_work(owner, now_ms)


@pytest.fixture(params=["rocksdb", "sqlite"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Store:
    engine: Kind = request.param
    return Store(tmp_path / "n1", name="n1", role="node", engine=engine, threaded=False)


def test_requested_engine_flush_covers_its_turn(store: Store) -> None:
    owner = Owner()
    store.apply(Effects(changes=dict(ROWS), flush_engine=True))
    assert owner.calls == []
    work_until(store, owner, "flushed")
    assert owner.calls == ["flush begins", "flushed"]
    assert store.engine.is_flushed(1)
    store.close()


def test_flush_requested_during_flush_follows_it(store: Store) -> None:
    owner = Owner()
    store.apply(Effects(changes={b"a": b"1"}, flush_engine=True))
    work_until(store, owner, "flush begins")
    store.apply(Effects(changes={b"b": b"1"}, flush_engine=True))
    work_until(store, owner, "flushed", 2)
    assert owner.calls == ["flush begins", "flushed", "flush begins", "flushed"]
    store.close()


def test_checkpoint_waits_for_requested_engine_flush(store: Store) -> None:
    store.checkpoint_bytes = 1
    owner = Owner()
    store.write(Effects(log=LOGGED), 0)
    store.apply(Effects(changes={b"a": b"1"}))
    work_until(store, owner, "points")
    for _ in range(2):  # the rows leave the memtable, but are not flushed yet
        store.run_background_work(owner, 0)
    store.apply(Effects(changes=dict(ROWS), flush_engine=True))
    work_until(store, owner, "checkpoint")
    assert owner.calls == ["points", "flush begins", "flushed", "checkpoint"]
    store.close()


def test_ranges_are_deleted_at_once_or_in_background(store: Store) -> None:
    store.apply(Effects(changes=dict(ROWS)))
    keys = sorted(ROWS)
    store.apply(Effects(delete_now=[(keys[0], keys[10])], delete_later=[(keys[10], keys[20])]))
    assert store.engine.get(keys[5]) is None
    while store.engine.busy:
        store.engine.run_background_work(idle=True)
    assert [key for key, _ in store.engine.scan(b"r", b"s")] == keys[20:]
    store.close()


@pytest.mark.interpreted
def test_close_raises_failed_last_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(disk: Disk, file: int) -> None:
        raise FlushFailed("a flush failed: Input/output error")

    store = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=True)
    with monkeypatch.context() as broken:
        broken.setattr(Disk, "flush", failing)
        store.write(Effects(log=LOGGED), 0)
        with pytest.raises(FlushFailed, match="Input/output error"):
            store.close()
    store.engine.close()  # a node ends here, and leaves that to the system
    with pytest.raises(CorruptionError, match=r"a flush failed.*Input/output error"):
        Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=True)


def test_checkpoint_thresholds_differ_between_stores(tmp_path: Path) -> None:
    largest = file_sizes(shutil.disk_usage(tmp_path).total).checkpoint_bytes
    thresholds = set()
    for number in range(8):
        store = Store(tmp_path / str(number), name=f"n{number}", role="node", engine="rocksdb", threaded=False)
        thresholds.add(store.checkpoint_bytes)
        store.close()
    assert len(thresholds) > 4
    assert all(int(0.6 * largest) <= threshold <= largest for threshold in thresholds)


@pytest.mark.interpreted
def test_checkpoints_continue_under_constant_load(tmp_path: Path) -> None:
    """Each turn has a batch, and each batch is in flight until the next turn."""
    store = Store(tmp_path / "n1", name="n1", role="node", engine="rocksdb", threaded=True)
    store.flusher.has_other_clients = True  # flushes run in the thread
    store.checkpoint_bytes = 1
    owner, now_ms = Owner(), 0
    while owner.calls.count("checkpoint") < 3:
        now_ms += 1
        assert now_ms < 20_000, owner.calls
        wait_for_engine(store)
        while store._in_flight is not None and not store.flushed():
            store.flusher.signal()
            is_readable(store.flusher, 1)
        store.write(Effects(log=LOGGED), now_ms)
        store.run_background_work(owner, now_ms)
    store.close()
    reopened = Store(tmp_path / "n1", name="n1", role="node", engine="rocksdb", threaded=False)
    assert reopened.recovered.replicas.keys() == {1}
    reopened.close()


@pytest.mark.parametrize("has_space", [True, False])
@pytest.mark.interpreted
def test_batch_is_written_only_if_its_checkpoint_fails(tmp_path: Path, has_space: bool) -> None:
    """The batch has entry 4 of an old leader, and then entry 2 of a new one. The checkpoint ends with the latter."""
    old = tuple(Entry(index=index, term=1, kind=EntryKind.NOOP, payload=b"") for index in (2, 3, 4))
    new = Entry(index=2, term=2, kind=EntryKind.NOOP, payload=b"")
    replica, vote = ReplicaId(1), HardState(2, ReplicaId(3))

    class Follower(Owner):
        def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch:
            super().checkpoint(points)
            return LogBatch((LogItem(replica, (1, 1), vote, (new,), 2),))

    def fail_without_space(payload: bytes) -> None:
        raise DiskFull("no room")

    store, owner = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False), Follower()
    store.write(Effects(log=LogBatch((*LOGGED.items, LogItem(replica, entries=old[:2])))), 0)
    usual_bytes, store.checkpoint_bytes = store.checkpoint_bytes, 1
    work_until(store, owner, "points")
    store.checkpoint_bytes = usual_bytes
    while store.writes_at_once(0):
        store.engine.run_background_work(idle=True)
    if not has_space:
        store.log.checkpoint = fail_without_space  # type: ignore[method-assign]
    store.write(Effects(log=LogBatch((LogItem(replica, entries=old[2:]), LogItem(replica, None, vote, (new,), 2)))), 0)
    store.run_background_work(owner, 100)
    assert owner.calls == ["points", "checkpoint"]
    if not has_space:
        assert not store.flushed()
        store.run_background_work(owner, 2_000)
    assert store.flushed()
    written_bytes = store.log.bytes_since_checkpoint
    store.close()
    reopened = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False)
    found = reopened.recovered.replicas[replica]
    reopened.close()
    assert (found.hard_state, found.entries, found.commit) == (vote, [new], 2)
    assert (written_bytes == 0) == has_space


def test_batch_is_retried_after_checkpoint_without_disk_space(tmp_path: Path) -> None:
    store = Store(tmp_path / "n1", name="n1", role="node", engine="rocksdb", threaded=True)
    store.checkpoint_bytes = 1
    checkpoint, fails = store.log.checkpoint, [True]

    def fail_without_space(payload: bytes) -> None:
        if fails.pop():
            raise DiskFull("no room")
        checkpoint(payload)

    store.log.checkpoint = fail_without_space  # type: ignore[method-assign]
    owner, now_ms = Owner(), 0
    while fails:
        now_ms += 1
        if store._in_flight is None:
            store.write(Effects(log=LOGGED), now_ms)
        store.run_background_work(owner, now_ms)
        store.flushed()
    flushes = store.flushes
    while store.flushes == flushes:
        now_ms += 100
        store.run_background_work(owner, now_ms)
        store.flushed()
    store.close()
    reopened = Store(tmp_path / "n1", name="n1", role="node", engine="rocksdb", threaded=False)
    assert reopened.recovered.replicas[ReplicaId(1)].hard_state == HardState(1, ReplicaId(1))
    reopened.close()


@pytest.mark.interpreted
def test_checkpoints_without_disk_space_are_rare(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_without_space(disk: Disk, file: int, size: int) -> None:
        raise DiskFull("no room")

    store = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False)
    store.checkpoint_bytes = 1
    owner = Owner()
    store.write(Effects(log=LOGGED), 0)
    with monkeypatch.context() as full:
        full.setattr(Disk, "allocate", fail_without_space)
        for now_ms in range(0, 20_000, 10):
            store.flushed()
            store.run_background_work(owner, now_ms)
    assert 2 <= owner.calls.count("checkpoint") <= 5
    before = owner.calls.count("checkpoint")
    for now_ms in range(20_000, 26_000, 10):
        store.flushed()
        store.run_background_work(owner, now_ms)
    assert owner.calls.count("checkpoint") > before, "there is free space reopened"
    store.close()


def test_full_disk_is_logged_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    free = [3 << 20]
    monkeypatch.setattr(DataDir, "free_bytes", lambda _: free[0])
    store = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False)
    for now_ms in range(1_000, 4_000, 100):
        free[0] = (3 if now_ms < 3_000 else 3_000) << 20
        store.run_background_work(Owner(), now_ms)
    store.close()
    lines = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    (line,) = lines
    assert line.startswith(f"disk full: {tmp_path / 'n1'} has 3 MiB free, and its reserve is ")
    assert not store.full


def test_disk_is_stalled_after_long_flush(tmp_path: Path) -> None:
    store = Store(tmp_path / "n1", name="n1", role="node", engine="rocksdb", threaded=True)
    store.flusher.submit = lambda payload: 1  # type: ignore[method-assign]
    assert not store.is_disk_stalled(1_000)
    store.write(Effects(log=LOGGED), 1_000)
    assert not store.is_disk_stalled(1_900)
    assert store.is_disk_stalled(2_000)
    store.close()


@pytest.mark.interpreted
def test_batch_counts_as_flushed_only_when_its_ticket_is_done(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    store.write(Effects(log=LOGGED), 0)
    with monkeypatch.context() as slow_disk:
        slow_disk.setattr(type(store.flusher), "done", lambda flusher: 0)
        assert not store.flushed()
    assert store.flushed()
    store.close()


@pytest.mark.interpreted
def test_failed_flush_during_a_turn_refuses_the_next_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(disk: Disk, file: int) -> None:
        raise FlushFailed("a flush failed: Input/output error")

    store = Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False)
    with monkeypatch.context() as broken:
        broken.setattr(Disk, "flush", failing)
        store.write(Effects(log=LOGGED), 0)
        with pytest.raises(FlushFailed):
            store.flushed()
    store.close()
    with pytest.raises(CorruptionError, match=r"a flush failed.*Input/output error"):
        Store(tmp_path / "n1", name="n1", role="node", engine="sqlite", threaded=False)
