"""Simulates a power cut before each disk operation, combined with each possible subset of unflushed data."""

from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

import pytest

from tests.storage.disk_logs import (
    FIRST,
    ONE,
    SEGMENT,
    batch,
    create_format_7_log,
    create_log,
    open_log,
    read_log,
    read_open_log,
)
from tests.storage.powercut import SURVIVING_BYTES, SURVIVING_NAMES, PowerCut, PowerDisk, UnsyncedDisk
from zkv.core.raft.messages import Entry, HardState, LogBatch, LogItem
from zkv.ids import ReplicaId
from zkv.lab.sim.environment.disk import PowerLoss, SimulatedDisk
from zkv.storage import log as log_module
from zkv.storage.errors import CorruptionError
from zkv.storage.log import Log, RecoveredReplica
from zkv.storage.segment_file import add_room_for_end_marks

State = dict[ReplicaId, RecoveredReplica]
WRITTEN = 31  # entries in the log at the start of a scenario


def write(log: Log) -> None:
    log.write(log.encode(batch(WRITTEN + 1)))


def write_with_new_segment(log: Log) -> None:
    log.write(log.encode(batch(WRITTEN + 1, size=SEGMENT)))


def write_checkpoint(log: Log) -> None:
    kept = tuple(Entry(1, index, 1, bytes([index]) * 60) for index in range(21, WRITTEN + 1))
    log.checkpoint(log.encode(LogBatch((LogItem(ONE, (20, 1), HardState(1, ONE), kept, WRITTEN - 1),))))


def write_all_kinds(log: Log) -> None:
    write_checkpoint(log)
    for _ in range(3):  # partial deletion of the replaced segments
        log.delete_obsolete()
    write_with_new_segment(log)
    log.write_durability_mark()


SCENARIOS: list[Callable[[Log], None]] = [write, write_with_new_segment, write_checkpoint, write_all_kinds]


def check_that_a_lost_segment_is_noticed(directory: Path) -> None:
    *older, newest = sorted(directory.iterdir())
    newest.unlink()
    if older:
        with pytest.raises(CorruptionError):
            open_log(directory)


def after_each_call(directory: Path, scenario: Callable[[Log], None]) -> list[State]:
    """The content of the log after each call of the scenario, in order. A power cut must leave one of these states."""
    log = create_log(directory, *range(1, WRITTEN + 1))
    states = [read_open_log(directory)]
    original_write, original_checkpoint = log.write, log.checkpoint

    def with_read(call: Callable[[bytes], None]) -> Callable[[bytes], None]:
        def call_and_read(payload: bytes) -> None:
            call(payload)
            states.append(read_open_log(directory))

        return call_and_read

    log.write = with_read(original_write)  # type: ignore[method-assign]  # only to read the log after each call
    log.checkpoint = with_read(original_checkpoint)  # type: ignore[method-assign]  # as above
    scenario(log)
    log.close()
    return states


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
@pytest.mark.parametrize("how", SURVIVING_BYTES)
@pytest.mark.parametrize("names", SURVIVING_NAMES)
def test_power_cut_leaves_the_state_before_or_after_a_call(
    scenario: Callable[[Log], None], how: str, names: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_module, "TRUNCATE_STEP_BYTES", SEGMENT // 2)
    allowed = after_each_call(tmp_path / "rehearsal", scenario)
    for cut_at in range(1_000):
        directory = tmp_path / f"log{cut_at}"
        create_log(directory, *range(1, WRITTEN + 1)).close()
        disk = PowerDisk(directory, cut_at=cut_at)
        done = 0
        try:
            log, _ = open_log(directory, disk)
            scenario(log)
            done = len(allowed) - 1
        except PowerCut:
            pass
        survivors = tmp_path / f"left{cut_at}"
        disk.write_survivors(survivors, how, names)
        assert read_log(survivors) in allowed[done:], f"cut before {cut_at}, after {disk.calls[-3:]}"
        assert read_log(survivors) == read_log(survivors)
        check_that_a_lost_segment_is_noticed(survivors)
        if done:
            break
    assert cut_at >= 5


@pytest.mark.rule(4)
@pytest.mark.parametrize("how", SURVIVING_BYTES)
def test_open_flushes_records_before_it_returns_them(how: str, tmp_path: Path) -> None:
    """A process was killed between the write and the flush of batch 6. Only the page cache is sure to contain it."""
    log = create_log(tmp_path / "killed", *range(1, 6))
    certain = log_bytes(tmp_path / "killed")
    log.write(log.encode(batch(6)))
    cached = log_bytes(tmp_path / "killed")
    for cut_at in range(100):
        directory = tmp_path / f"log{cut_at}"
        directory.mkdir()
        (directory / FIRST).write_bytes(cached)
        disk = PowerDisk(directory, cut_at=cut_at)
        disk.set_flushed(directory / FIRST, certain)
        reported = 5
        try:
            _, recovered = open_log(directory, disk)
            reported = recovered.replicas[ONE].last_index
        except PowerCut:
            pass
        survivors = tmp_path / f"left{cut_at}"
        disk.write_survivors(survivors, how, "new names")
        assert read_log(survivors)[ONE].last_index >= reported
        if reported == 6:
            return
    raise AssertionError("open never completed")


def log_bytes(directory: Path) -> bytes:
    return (directory / FIRST).read_bytes()


@pytest.mark.parametrize("names", SURVIVING_NAMES)
def test_open_syncs_checkpoint_name_before_deleting_segments(names: str, tmp_path: Path) -> None:
    """The opening process sees the new name and the old ones. Only the old ones are durable."""
    log = create_log(tmp_path / "killed", *range(1, WRITTEN + 1))
    older = {path.name: path.read_bytes() for path in (tmp_path / "killed").iterdir()}
    write_checkpoint(log)
    newest = {path.name: path.read_bytes() for path in (tmp_path / "killed").iterdir()}
    for cut_at in range(100):
        directory = tmp_path / f"log{cut_at}"
        directory.mkdir()
        for name, content in (newest | older).items():
            (directory / name).write_bytes(content)
        disk = PowerDisk(directory, cut_at=cut_at)
        disk.set_name_unflushed(directory / max(newest))
        opening = True
        try:
            open_log(directory, disk)
            opening = False
        except PowerCut:
            pass
        survivors = tmp_path / f"left{cut_at}"
        disk.write_survivors(survivors, "nothing", names)
        assert read_log(survivors)[ONE].last_index == WRITTEN
        if not opening:
            return
    raise AssertionError("open never completed")


@pytest.mark.parametrize("how", SURVIVING_BYTES)
def test_power_cut_while_a_torn_log_of_format_7_is_upgraded_and_opened(how: str, tmp_path: Path) -> None:
    for cut_at in count():
        directory, survivors = tmp_path / f"log{cut_at}", tmp_path / f"left{cut_at}"
        create_format_7_log(directory, 50)
        newest = max(directory.iterdir())
        newest.write_bytes(newest.read_bytes()[:-20] + bytes(20))
        disk, is_upgraded = PowerDisk(directory, cut_at=cut_at), False
        with suppress(PowerCut):
            add_room_for_end_marks(disk, directory)
            is_upgraded = True
            open_log(directory, disk)
        disk.write_survivors(survivors, how, "old names")
        if not is_upgraded:
            add_room_for_end_marks(UnsyncedDisk(), survivors)
        assert read_log(survivors)[ONE].last_index == 49
        check_that_a_lost_segment_is_noticed(survivors)
        if len(disk.calls) < cut_at:
            return


@pytest.mark.parametrize("scenario", [write_with_new_segment, write_checkpoint])
def test_start_after_a_kill_makes_the_end_mark_durable(scenario: Callable[[Log], None], tmp_path: Path) -> None:
    for killed_at in range(10):
        disk = SimulatedDisk(Random(killed_at))
        for _ in range(8):  # a power loss keeps a random part
            log, _ = open_log(tmp_path, disk)
            for index in range(1, WRITTEN + 1):
                log.write(log.encode(batch(index)))
            disk.cut_power_within(killed_at)
            with suppress(PowerLoss):
                scenario(log)
            disk.end_process()
            open_log(tmp_path, disk)
            disk.lose_power()
            disk.lose(max(disk.files(tmp_path, ".log")))
            while left := disk.files(tmp_path, ".log"):
                with pytest.raises(CorruptionError):
                    open_log(tmp_path, disk)
                disk.lose(max(left))
