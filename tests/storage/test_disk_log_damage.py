"""Tests of rule 4: the torn tail of an unfinished batch is cut off, and all other damage is refused."""

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.storage.disk_logs import FIRST, ONE, batch, create_format_7_log, create_log, open_log, read_log
from zkv.storage import segment_format
from zkv.storage.data_dir import DataDir
from zkv.storage.errors import CorruptionError
from zkv.storage.log import Log
from zkv.storage.segment_format import END_MARK_BYTES, HEADER_BYTES, RECORD_BYTES

pytestmark = pytest.mark.rule(4)


def record_ends(directory: Path, count: int) -> list[int]:
    """The end offsets of the first record and of `count` batches written after it."""
    log = create_log(directory)
    ends = [HEADER_BYTES + log.position]
    for index in range(1, count + 1):
        log.write(log.encode(batch(index)))
        ends.append(HEADER_BYTES + log.position)
    log.close()
    return ends


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def flip_bit(path: Path, offset: int, bit: int) -> None:
    overwrite(path, offset, bytes([path.read_bytes()[offset] ^ (1 << bit)]))


def copy_log(source: Path, name: str) -> Path:
    target = source.with_name(name)
    shutil.copytree(source, target)
    return target


@pytest.mark.parametrize("rest", [b"\0", b"\xa5"], ids=["zeros", "garbage"])
def test_last_record_torn_at_any_byte_is_cut_off(rest: bytes, tmp_path: Path) -> None:
    master = tmp_path / "master"
    *_, before, end = record_ends(master, 3)
    for torn_at in range(before, end - (rest == b"\0")):  # the last byte of a record is zero anyway
        directory = copy_log(master, "torn")
        overwrite(directory / FIRST, torn_at, rest * (end - torn_at))
        log, recovered = open_log(directory)
        assert recovered.replicas[ONE].last_index == 2
        assert recovered.torn_bytes <= end - before
        assert (recovered.torn_bytes > 0) == (torn_at > before or rest != b"\0")
        assert not (directory / FIRST).read_bytes()[HEADER_BYTES + log.position :].strip(b"\0")
        log.write(log.encode(batch(3, size=7)))
        log.close()
        assert len(read_log(directory)[ONE].entries[2].payload) == 7
        shutil.rmtree(directory)


def test_long_torn_tail_is_cut_off_completely(tmp_path: Path) -> None:
    log, _ = Log.open(tmp_path, segment_bytes=4_000_000)
    torn_at = HEADER_BYTES + log.position
    log.write(log.encode(batch(1, size=3_000_000)))
    log.close()
    overwrite(tmp_path / FIRST, torn_at, b"?")
    log, recovered = Log.open(tmp_path)
    log.close()
    assert recovered.torn_bytes > 3_000_000
    assert not (tmp_path / FIRST).read_bytes()[HEADER_BYTES + log.position :].strip(b"\0")


def test_flipped_bit_in_durable_data_is_refused_with_advice(
    tmp_path: Path,
) -> None:
    master = tmp_path / "master"
    ends = record_ends(master, 3)
    log, _ = open_log(master)  # writes a durability mark after the last batch
    log.close()
    for offset in range(ends[-1]):
        directory = copy_log(master, "rotten")
        flip_bit(directory / FIRST, offset, offset % 8)
        with pytest.raises(CorruptionError, match="the log is damaged") as caught:
            open_log(directory)
        assert str(directory / FIRST) in str(caught.value)
        assert "rejoins empty" in str(caught.value)
        shutil.rmtree(directory)


def test_refused_log_leaves_no_open_file(tmp_path: Path) -> None:
    """A process that retries until an operator intervenes must not run out of descriptors."""
    ends = record_ends(tmp_path, 3)
    flip_bit(tmp_path / FIRST, ends[1] + RECORD_BYTES + 5, 3)
    before = next_descriptor()
    with pytest.raises(CorruptionError):
        open_log(tmp_path)
    assert next_descriptor() == before


def next_descriptor() -> int:
    """The lowest free descriptor."""
    number = os.open(os.devnull, os.O_RDONLY)
    os.close(number)
    return number


def test_error_names_the_offset_of_the_damaged_record(tmp_path: Path) -> None:
    ends = record_ends(tmp_path, 3)
    flip_bit(tmp_path / FIRST, ends[1] + RECORD_BYTES + 5, 3)
    with pytest.raises(CorruptionError, match=f"byte {ends[1]}: the record at byte {ends[2]} was written after"):
        open_log(tmp_path)


def test_flipped_bit_in_the_last_batch_counts_as_torn_tail(tmp_path: Path) -> None:
    ends = record_ends(tmp_path, 3)
    flip_bit(tmp_path / FIRST, ends[2] + RECORD_BYTES + 5, 3)
    assert read_log(tmp_path)[ONE].last_index == 2


def test_flipped_bit_in_the_durability_mark_loses_no_entry(tmp_path: Path) -> None:
    ends = record_ends(tmp_path, 3)
    log, _ = open_log(tmp_path)
    log.close()
    for offset in range(ends[-1], HEADER_BYTES + log.position):
        flip_bit(tmp_path / FIRST, offset, 0)
        assert read_log(tmp_path)[ONE].last_index == 3


def test_torn_record_in_an_older_segment_is_corruption(tmp_path: Path) -> None:
    create_log(tmp_path, *range(1, 90)).close()
    older = tmp_path / "000000000002.log"
    content = older.read_bytes().rstrip(b"\0")
    overwrite(older, len(content) - 40, bytes(40))
    with pytest.raises(CorruptionError, match=r"000000000002\.log.*so records are missing"):
        open_log(tmp_path)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_missing_segment_before_the_newest_is_corruption(number: int, tmp_path: Path) -> None:
    create_log(tmp_path, *range(1, 130)).close()
    assert len(list(tmp_path.iterdir())) == 4
    (tmp_path / f"{number:012d}.log").unlink()
    with pytest.raises(CorruptionError, match="is missing"):
        open_log(tmp_path)


def test_renamed_segment_is_corruption(tmp_path: Path) -> None:
    create_log(tmp_path, *range(1, 130)).close()
    (tmp_path / "000000000004.log").rename(tmp_path / "000000000005.log")
    with pytest.raises(CorruptionError, match="header"):
        open_log(tmp_path)


def test_damaged_checkpoint_does_not_restore_older_segments(tmp_path: Path) -> None:
    log = create_log(tmp_path / "log", *range(1, 30))
    old = copy_log(tmp_path / "log", "old")
    log.checkpoint(log.encode(batch(1)))
    log.close()
    for path in (tmp_path / "log").iterdir():
        shutil.copy(path, old)  # as if the process had been killed before it deleted the older ones
        flip_bit(old / path.name, HEADER_BYTES + RECORD_BYTES + 3, 1)
    with pytest.raises(CorruptionError, match="the first record is damaged"):
        open_log(old)


def test_stale_records_are_not_accepted(tmp_path: Path) -> None:
    master = tmp_path / "master"
    ends = record_ends(master, 3)
    record = (master / FIRST).read_bytes()[ends[1] : ends[2]]
    for offset in (ends[3], ends[3] + 17):
        directory = copy_log(master, f"stale{offset}")
        overwrite(directory / FIRST, offset, record)
        log, recovered = open_log(directory)
        assert recovered.replicas[ONE].last_index == 3
        assert recovered.torn_bytes > 0
        log.close()


def test_record_inside_a_value_is_not_accepted(tmp_path: Path) -> None:
    """The value contains a record of another log at exactly the right offset. The last batch around it is torn."""
    forged = tmp_path / "forged"
    ends = record_ends(forged, 3)
    record = (forged / FIRST).read_bytes()[ends[2] : ends[3]]
    victim = tmp_path / "victim"
    assert record_ends(victim, 1)[1] == ends[1]
    overwrite(victim / FIRST, ends[1], b"torn" * 9)
    overwrite(victim / FIRST, ends[2], record)
    assert read_log(victim)[ONE].last_index == 1


def test_intact_record_of_another_version_is_refused(tmp_path: Path) -> None:
    log = create_log(tmp_path, 1)
    log.write(segment_format.seal(b"\x91\x01"))
    log.close()
    with pytest.raises(CorruptionError, match="not of this version"):
        open_log(tmp_path)


def test_unfinished_segments_are_deleted(tmp_path: Path) -> None:
    log: Log = create_log(tmp_path, 1)
    log.close()
    (tmp_path / "000000000002.new").write_bytes(b"half")
    assert read_log(tmp_path)[ONE].last_index == 1
    assert [path.name for path in tmp_path.iterdir()] == [FIRST]


def test_newest_segment_cut_at_any_byte_is_refused_unless_it_lost_only_spare_zeros(tmp_path: Path) -> None:
    end = record_ends(tmp_path, 3)[-1]
    whole = (tmp_path / FIRST).read_bytes()
    for size in reversed(range(end + END_MARK_BYTES)):
        os.truncate(tmp_path / FIRST, size)
        with pytest.raises(CorruptionError, match="the log is damaged"):
            open_log(tmp_path)
    (tmp_path / FIRST).write_bytes(whole[: end + END_MARK_BYTES])
    create_log(tmp_path, 4).close()
    assert read_log(tmp_path)[ONE].last_index == 4


@pytest.mark.parametrize("left", [1, 2, 3])
def test_missing_newest_segments_are_corruption(left: int, tmp_path: Path) -> None:
    create_log(tmp_path, *range(1, 130)).close()
    for path in sorted(tmp_path.iterdir())[left:]:
        path.unlink()
    with pytest.raises(CorruptionError, match="the segment after it is missing"):
        open_log(tmp_path)


def test_missing_checkpoint_does_not_restore_a_segment_that_is_being_freed(tmp_path: Path) -> None:
    log = create_log(tmp_path, 1, 2)
    log.checkpoint(log.encode(batch(1)))
    log.close()
    max(tmp_path.iterdir()).unlink()
    for size in reversed(range(400)):
        os.truncate(tmp_path / FIRST, size)
        with pytest.raises(CorruptionError):
            open_log(tmp_path)


@pytest.mark.parametrize("left", [1, 2, 3])
def test_full_segments_of_format_7_open_and_are_then_protected(left: int, tmp_path: Path) -> None:
    identity = {"format": 7, "role": "node", "name": "n1", "incarnation": 1, "cluster": 0}
    (tmp_path / "identity.json").write_text(json.dumps(identity))
    create_format_7_log(tmp_path / "log", 129)
    DataDir.open(tmp_path, name="n1", role="node").close()
    assert read_log(tmp_path / "log")[ONE].last_index == 129
    for path in sorted(tmp_path.glob("log/*"))[left:]:
        path.unlink()
    with pytest.raises(CorruptionError, match="the segment after it is missing"):
        open_log(tmp_path / "log")
