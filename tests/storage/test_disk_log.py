"""Tests of the log interface: written batches survive restarts and checkpoints, completely and in order."""

import errno
import fcntl
import os
import subprocess
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from types import FrameType

import pytest

from tests.storage.disk_logs import ONE, SEGMENT, TWO, batch, create_log, open_log, read_log, read_open_log
from zkv.core.raft.messages import HardState, LogBatch, LogItem
from zkv.ids import ReplicaId
from zkv.storage import log as log_module
from zkv.storage.disk import Disk
from zkv.storage.errors import DiskFull, FlushFailed
from zkv.storage.log import Log, RecoveredReplica
from zkv.storage.segment_format import END_MARK


def checkpoint_batch(replicas: dict[ReplicaId, RecoveredReplica], *, start: int) -> LogBatch:
    """The batch of a checkpoint. Entries up to `start` are no longer needed."""
    return LogBatch(
        tuple(
            LogItem(
                replica,
                start=(start, 1),
                hard_state=state.hard_state,
                entries=tuple(entry for entry in state.entries if entry.index > start),
                commit=state.commit,
            )
            for replica, state in replicas.items()
        )
    )


def test_batches_survive_a_restart_across_segments(tmp_path: Path) -> None:
    log, _ = Log.open(tmp_path, segment_bytes=SEGMENT)
    for index in range(1, 120):
        log.write(log.encode(LogBatch((*batch(index).items, *batch(index, replica=TWO, term=3).items))))
    log.close()
    assert len(list(tmp_path.iterdir())) > 5
    replicas = read_log(tmp_path)
    assert set(replicas) == {ONE, TWO}
    assert replicas[TWO].hard_state == HardState(3, TWO)
    assert replicas[TWO].commit == 118
    assert [entry.index for entry in replicas[ONE].entries] == list(range(1, 120))
    assert replicas[ONE].entries[70].payload == bytes([71]) * 60


def test_restarted_log_continues_at_its_end(tmp_path: Path) -> None:
    for index in range(1, 60):
        create_log(tmp_path, index).close()
        assert read_log(tmp_path)[ONE].last_index == index


def test_large_record_gets_a_segment_of_its_size(tmp_path: Path) -> None:
    log = create_log(tmp_path, 1)
    log.write(log.encode(batch(2, size=50_000)))
    log.write(log.encode(batch(3)))
    log.close()
    assert [len(entry.payload) for entry in read_log(tmp_path)[ONE].entries] == [60, 50_000, 60]


def delete_all_obsolete(log: Log) -> None:
    while log.size_bytes > SEGMENT:
        log.delete_obsolete()


def test_checkpoint_leaves_one_segment_with_its_batch(tmp_path: Path) -> None:
    log = create_log(tmp_path, *range(1, 90))
    log.checkpoint(log.encode(checkpoint_batch(read_open_log(tmp_path), start=80)))
    delete_all_obsolete(log)
    assert [path.name for path in tmp_path.iterdir()] == ["000000000004.log"]
    assert log.bytes_since_checkpoint == 0
    assert log.size_bytes == SEGMENT
    log.write(log.encode(batch(90)))
    assert 60 < log.bytes_since_checkpoint < 200
    log.close()
    recovered = read_log(tmp_path)[ONE]
    assert (recovered.start, recovered.commit, [entry.index for entry in recovered.entries]) == (
        (80, 1),
        89,
        list(range(81, 91)),
    )


def test_bytes_since_checkpoint_survive_a_restart(tmp_path: Path) -> None:
    log = create_log(tmp_path, *range(1, 90))
    log.checkpoint(log.encode(checkpoint_batch(read_open_log(tmp_path), start=80)))
    delete_all_obsolete(log)
    for index in range(90, 140):
        log.write(log.encode(batch(index)))
    log.write_durability_mark()
    expected = log.bytes_since_checkpoint, log.size_bytes, log.position
    log.close()
    reopened, _ = open_log(tmp_path)
    assert (reopened.bytes_since_checkpoint, reopened.size_bytes, reopened.position) == expected
    reopened.close()


def test_obsolete_segments_are_freed_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TRUNCATE_STEP_BYTES", SEGMENT // 4)
    log = create_log(tmp_path, *range(1, 90))
    log.checkpoint(log.encode(checkpoint_batch(read_open_log(tmp_path), start=80)))
    kept, sizes = read_open_log(tmp_path), [log.size_bytes]
    while sizes[-1] > SEGMENT:
        log.delete_obsolete()
        sizes.append(log.size_bytes)
        assert sizes[-1] == sum(path.stat().st_size for path in tmp_path.iterdir())
        assert read_open_log(tmp_path) == kept
    steps = [before - after for before, after in pairwise(sizes)]
    assert {step % (SEGMENT // 4) for step in steps} == {0}
    assert (steps[0], steps[-1]) == (SEGMENT, SEGMENT // 4), "the step grows with the backlog"
    log.delete_obsolete()
    assert log.size_bytes == SEGMENT
    log.close()


def test_checkpoint_may_run_during_delete_obsolete(tmp_path: Path) -> None:
    log = create_log(tmp_path, *range(1, 90))
    nothing = log.encode(LogBatch(()))
    log.checkpoint(nothing)

    def as_another_thread(frame: FrameType, event: str, _: object) -> Callable[..., object] | None:
        if frame.f_code.co_filename != log_module.__file__:
            return None
        if event == "line":
            log.checkpoint(nothing)
        return as_another_thread

    usual = sys.gettrace()
    sys.settrace(as_another_thread)
    try:
        log.delete_obsolete()
    finally:
        sys.settrace(usual)
    delete_all_obsolete(log)
    assert len(list(tmp_path.iterdir())) == 1
    log.close()


def test_open_deletes_remaining_obsolete_segments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TRUNCATE_STEP_BYTES", SEGMENT // 4)
    log = create_log(tmp_path, *range(1, 90))
    log.checkpoint(log.encode(checkpoint_batch(read_open_log(tmp_path), start=80)))
    log.delete_obsolete()
    log.close()
    reopened, _ = open_log(tmp_path)
    assert reopened.size_bytes == SEGMENT
    assert [path.name for path in tmp_path.iterdir()] == ["000000000004.log"]
    reopened.close()


def test_replica_missing_in_checkpoint_is_deleted(tmp_path: Path) -> None:
    log = create_log(tmp_path, 1, 2)
    log.checkpoint(log.encode(LogBatch(())))
    log.close()
    assert read_log(tmp_path) == {}


def test_idle_log_writes_one_durability_mark(tmp_path: Path) -> None:
    log = create_log(tmp_path, 1)
    before = log.position
    log.write_durability_mark()
    after = log.position
    log.write_durability_mark()
    assert after > before
    assert log.position == after
    log.close()
    assert create_log(tmp_path).position == after


class FailingDisk(Disk):
    """Fails the calls that are named in `failing`."""

    def __init__(self) -> None:
        self.failing: set[str] = set()

    def allocate(self, file: int, size: int) -> None:
        if "allocate" in self.failing:
            raise DiskFull("no space")
        super().allocate(file, size)

    def write(self, file: int, parts: list[bytes], offset: int) -> None:
        if "end mark" in self.failing and parts[-1] == END_MARK:
            raise DiskFull("no space")
        super().write(file, parts, offset)

    def flush(self, file: int) -> None:
        if "flush" in self.failing:
            raise FlushFailed("EIO")
        super().flush(file)


@pytest.mark.parametrize("call", ["write", "checkpoint"])
@pytest.mark.parametrize("step", ["allocate", "end mark"])
def test_write_on_full_disk_changes_nothing_and_can_be_retried(call: str, step: str, tmp_path: Path) -> None:
    disk = FailingDisk()
    log, _ = open_log(tmp_path, disk)
    log.write(log.encode(batch(1)))
    big = batch(2, size=SEGMENT)
    payload = log.encode(LogBatch((*batch(1).items, *big.items)) if call == "checkpoint" else big)
    act: Callable[[bytes], None] = getattr(log, call)
    disk.failing.add(step)
    with pytest.raises(DiskFull):
        act(payload)
    assert [path.suffix for path in tmp_path.iterdir()] == [".log"]
    log.write_durability_mark()  # a record that fits into the segment is still written
    disk.failing.clear()
    act(payload)
    log.close()
    assert read_log(tmp_path)[ONE].last_index == 2


@pytest.mark.rule(3)
@pytest.mark.parametrize("call", ["write", "checkpoint"])
def test_failed_flush_is_final(call: str, tmp_path: Path) -> None:
    disk = FailingDisk()
    log, _ = open_log(tmp_path, disk)
    disk.failing.add("flush")
    with pytest.raises(FlushFailed, match="EIO"):
        getattr(log, call)(log.encode(batch(1)))
    disk.failing.clear()
    for act in (log.write, log.checkpoint):
        with pytest.raises(FlushFailed, match="earlier flush failed"):
            act(log.encode(batch(2)))


def test_system_errors_map_to_flush_failed(tmp_path: Path) -> None:
    disk = Disk()
    file = disk.create(tmp_path / "file")
    os.close(file)
    for act in (
        lambda: disk.write(file, [b"x"], 0),
        lambda: disk.flush(file),
        lambda: disk.zero(file, 0, 1),
        lambda: disk.allocate(file, 10),
        lambda: disk.sync_directory(tmp_path / "missing"),
        lambda: disk.delete(tmp_path / "missing"),
    ):
        with pytest.raises(FlushFailed):
            act()


def test_disk_full_differs_from_a_failing_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk()
    file = disk.create(tmp_path / "file")
    for number, kind in ((errno.ENOSPC, DiskFull), (errno.EDQUOT, DiskFull), (errno.EIO, FlushFailed)):

        def refuse(*_: object, number: int = number) -> int:
            raise OSError(number, os.strerror(number))

        with monkeypatch.context() as failing:
            failing.setattr(os, "pwritev", refuse)
            failing.setattr(os, "pwrite", refuse)
            for act in (lambda: disk.write(file, [b"x"], 0), lambda: disk.zero(file, 0, 1)):
                with pytest.raises(kind, match=os.strerror(number)):
                    act()
    disk.close(file)


@pytest.mark.parametrize("number", [errno.EOPNOTSUPP, errno.EINVAL])
def test_file_system_without_fallocate_gets_zeros(number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The C library musl returns the error of the file system. glibc writes zeros itself."""

    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "posix_fallocate", refuse)
    disk = Disk()
    file = disk.create(tmp_path / "file")
    disk.allocate(file, SEGMENT)
    disk.close(file)
    assert (tmp_path / "file").read_bytes() == bytes(SEGMENT)


@pytest.mark.interpreted
def test_macos_flushes_the_cache_of_the_drive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """There, fsync leaves the data of files and directories in that cache."""
    commands = []
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda _, command: commands.append(command))
    disk = Disk()
    file = disk.create(tmp_path / "file")
    disk.flush(file)
    disk.sync_directory(tmp_path)
    disk.close(file)
    assert commands == [51, 51]


OUT_OF_FILES = """
import os, resource, sys
from tests.storage.disk_logs import SEGMENT
from zkv.storage.log import Log
from pathlib import Path
from tests.storage.disk_logs import batch
from zkv.storage.errors import OutOfFiles
log, _ = Log.open(Path(sys.argv[1]), segment_bytes=SEGMENT)
payload = log.encode(batch(1, size=2 * SEGMENT))  # larger than a segment, so it needs a new file
next_free = os.dup(0)
os.close(next_free)
_, most = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (next_free, most))
try:
    log.write(payload)
except OutOfFiles as error:
    resource.setrlimit(resource.RLIMIT_NOFILE, (next_free + 1, most))
    log.write(payload)
    print(error)
"""


def test_log_without_free_descriptor_can_retry(tmp_path: Path) -> None:
    command = [sys.executable, "-c", OUT_OF_FILES, str(tmp_path)]
    root = Path(__file__).parents[2]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, cwd=root)
    assert "Too many open files; raise the limit" in ended.stdout, ended.stderr
    assert read_log(tmp_path)[ONE].last_index == 1


FULL = """
import resource, sys
from zkv.storage.errors import DiskFull
from tests.storage.disk_logs import batch
from tests.storage.disk_logs import create_log
from pathlib import Path
log = create_log(Path(sys.argv[1]))
resource.setrlimit(resource.RLIMIT_FSIZE, (8192, 8192))
try:
    log.write(log.encode(batch(1, size=20_000)))
except DiskFull:
    log.write(log.encode(batch(1)))
    print("full, then written")
"""


@pytest.mark.interpreted
def test_file_size_limit_counts_as_full_disk(tmp_path: Path) -> None:
    command = [sys.executable, "-c", FULL, str(tmp_path)]
    root = Path(__file__).parents[2]
    output = subprocess.run(command, capture_output=True, text=True, check=True, cwd=root).stdout
    assert output == "full, then written\n"
    assert read_log(tmp_path)[ONE].last_index == 1
