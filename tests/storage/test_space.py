"""The reserve of a disk, and which deleted rows are worth a compaction (rule 6)."""

import pytest

from zkv import limits
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX, UNFLUSHED_BYTES, Pressure, file_sizes, pressure_of, reserve_for
from zkv.storage.rocks_garbage import LARGE, Garbage, Span

MIB, GIB = 1 << 20, 1 << 30
FILES = [Span(b"r%02d0" % number, b"r%02d9" % number, 64 * MIB) for number in range(100)]


def pressure(
    disk: int, *, free: int, reusable: int = 0, engine: int = 0, compaction: int = 0, before: Pressure = Pressure.NONE
) -> Pressure:
    reserve = reserve_for(file_sizes(disk), log_bytes=0, compaction_bytes=compaction)
    return pressure_of(reserve, before, free=free, reusable=reusable, disk_bytes=disk, engine_bytes=engine)


def test_large_disks_have_the_largest_files() -> None:
    largest = (LEVEL_BYTES_MAX, limits.LOG_SEGMENT_BYTES, limits.LOG_CHECKPOINT_BYTES, UNFLUSHED_BYTES)
    assert file_sizes(16 * GIB) == file_sizes(10_000 * GIB) == largest


@pytest.mark.parametrize(("disk", "share"), [(GIB, 0.2), (16 * GIB, 0.08), (100 * GIB, 0.02)])
def test_reserve_is_a_small_share_of_the_disk(disk: int, share: float) -> None:
    sizes = file_sizes(disk)
    reserve = reserve_for(sizes, log_bytes=sizes.segment_bytes, compaction_bytes=3 * sizes.level_bytes)
    assert limits.DISK_RESERVE_BYTES < reserve.own_bytes < reserve.total_bytes < share * disk


@pytest.mark.rule(6)
def test_disk_is_full_if_the_next_compaction_would_not_fit() -> None:
    assert pressure(GIB, free=400 * MIB) is Pressure.NONE
    assert pressure(GIB, free=400 * MIB, compaction=200 * MIB) is Pressure.LOW
    assert pressure(GIB, free=400 * MIB, compaction=300 * MIB) is Pressure.FULL


def test_full_disk_needs_a_margin_to_accept_writes_again() -> None:
    reserve = reserve_for(file_sizes(GIB), log_bytes=0, compaction_bytes=0).total_bytes
    assert pressure(GIB, free=reserve + MIB) is Pressure.LOW
    assert pressure(GIB, free=reserve + MIB, before=Pressure.FULL) is Pressure.FULL
    assert pressure(GIB, free=reserve + 16 * MIB, before=Pressure.FULL) is Pressure.LOW


def test_free_pages_of_the_engine_take_rows_but_not_the_log() -> None:
    assert pressure(GIB, free=100 * MIB) is Pressure.FULL
    assert pressure(GIB, free=100 * MIB, reusable=500 * MIB) is Pressure.NONE
    assert pressure(GIB, free=30 * MIB, reusable=500 * MIB) is Pressure.FULL


def test_large_disk_is_low_only_if_the_rows_matter() -> None:
    assert pressure(1_000 * GIB, free=100 * GIB, engine=GIB) is Pressure.NONE
    assert pressure(1_000 * GIB, free=100 * GIB, engine=800 * GIB) is Pressure.LOW


def taken(garbage: Garbage, state: Pressure, *, with_deletions: bool = True) -> list[Span]:
    return garbage.take(FILES, 100 * MIB, state, with_deletions=with_deletions)


def test_few_deletions_in_many_files_are_not_worth_a_compaction() -> None:
    garbage = Garbage()
    garbage.add(Span(b"r000", b"r999", 50 * MIB), is_drop=False)
    assert taken(garbage, Pressure.FULL) == []
    garbage.add(Span(b"r001", b"r998", 100 * MIB), is_drop=False)
    assert taken(garbage, Pressure.LOW) == []
    assert taken(garbage, Pressure.FULL) == [Span(b"r000", b"r999", 150 * MIB)]
    assert garbage.size() == 0


def test_large_drop_does_not_pay_for_other_files() -> None:
    garbage, small = Garbage(), Span(b"r501", b"r502", 1_000)
    for span in (Span(b"r101", b"r205", LARGE), Span(b"r206", b"r207", 1_000), small):
        garbage.add(span, is_drop=True)
    assert taken(garbage, Pressure.NONE) == [Span(b"r101", b"r207", LARGE)]
    assert garbage.drops == [small]


def test_continuing_deletions_can_be_left_to_ordinary_compactions() -> None:
    garbage = Garbage()
    garbage.add(Span(b"r101", b"r102", 60 * MIB), is_drop=False)
    assert not garbage.may_be_worth(Pressure.NONE, with_deletions=False)
    assert taken(garbage, Pressure.NONE, with_deletions=False) == []
    assert len(taken(garbage, Pressure.NONE)) == 1


def test_many_spans_are_merged_with_their_nearest_neighbours() -> None:
    garbage, keys = Garbage(), [b"r101%05d" % number + bytes(100) for number in range(2_000)]
    garbage.add(Span(b"r901", b"r901", 10), is_drop=False)
    for key in keys:
        garbage.add(Span(key, key, MIB), is_drop=False)
    assert len(garbage.deletions) <= 256
    (span,) = taken(garbage, Pressure.NONE)
    assert (span.start <= keys[0], keys[-1] <= span.end < b"r102", span.size) == (True, True, 2_000 * MIB)
