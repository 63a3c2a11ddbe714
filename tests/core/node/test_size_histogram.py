"""The distribution of bytes over the keys of a shard."""

from random import Random

import pytest

from zkv.core.node.stats.size_histogram import MARKS_MAX, SizeHistogram


def filled(sizes: dict[bytes, int], *, seed: int) -> SizeHistogram:
    spread = SizeHistogram()
    keys = list(sizes)
    Random(seed).shuffle(keys)
    for key in keys:
        spread.add(key, sizes[key])
    return spread


def even(rows: int) -> dict[bytes, int]:
    return {b"%06d" % number: 100 for number in range(rows)}


@pytest.mark.parametrize("rows", [1, 2, 100, 1_000, 20_000])
def test_middle_key_is_independent_of_row_order(rows: int) -> None:
    spread = filled(even(rows), seed=rows)
    assert spread.bytes == 100 * rows
    assert int(spread.middle().ljust(6, b"0")) == pytest.approx(rows / 2, abs=rows / 16 + 1)


@pytest.mark.interpreted
def test_middle_key_is_cached_until_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node reports the middle keys every 2 s. Without the cache, that takes 0.3 s for 4,000 shards."""
    filled_one, looked = filled(even(100), seed=1), list[object]()

    def noted(marks: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        looked.append(marks)
        return sorted(marks)

    monkeypatch.setattr("zkv.core.node.stats.size_histogram.sorted", noted, raising=False)
    before = filled_one.middle()
    assert (filled_one.middle(), len(looked)) == (before, 1)
    filled_one.add(b"zzz", 100_000)
    assert filled_one.middle() == b"zz"


def test_empty_histogram_has_no_middle_key() -> None:
    assert SizeHistogram().middle() == b""


def test_deleted_rows_are_subtracted() -> None:
    spread = filled(even(10_000), seed=2)
    for number in range(5_000):
        spread.add(b"%06d" % number, -100)
    assert spread.bytes == 500_000
    assert int(spread.middle().ljust(6, b"0")) == pytest.approx(7_500, abs=600)


@pytest.mark.parametrize("seed", range(8))
def test_histogram_size_is_bounded(seed: int) -> None:
    rng = Random(seed)
    spread, total = SizeHistogram(), 0
    for _ in range(20_000):
        size = rng.choice((1, 100, 10_000, -1, -100, -10_000))
        spread.add(rng.randbytes(4), size)
        total += size
        assert len(spread.marks) < 2 * MARKS_MAX
    assert spread.bytes == total == sum(size for _, size in spread.marks)


def test_middle_with_delimiter_begins_group() -> None:
    spread = filled({b"a/%d" % number: 10 for number in range(60)} | {b"b/1": 100, b"c/1": 100}, seed=1)
    assert spread.middle(b"/") == b"b/"
    assert spread.middle() not in (b"b/", b"")
    assert filled({b"a/1": 10, b"a/2": 10}, seed=1).middle(b"/") == b""
    assert SizeHistogram().middle(b"/") == b""


@pytest.mark.parametrize("shared", [0, 30])
def test_long_middle_key_is_cut_after_its_first_byte_that_differs(shared: int) -> None:
    keys = [b"p" * shared + b"%03d" % number + b"x" * 500 for number in range(100)]
    middle = filled(dict.fromkeys(keys, 100), seed=1).middle()
    assert keys[49] < middle <= keys[50]
    assert len(middle) == shared + 2
