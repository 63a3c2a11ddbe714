"""The histogram, compared with a sorted list."""

from random import Random

import pytest

from zkv.lab.bench.histogram import Histogram

CLOSE = 0.005  # a little more than half a bucket


@pytest.mark.parametrize("share", [0.0, 0.5, 0.9, 0.99, 0.999])
def test_histogram_quantiles_match_sorted_durations(share: float) -> None:
    rng = Random(7)
    durations = [rng.lognormvariate(-6, 2) for _ in range(20_000)]
    histogram = Histogram()
    for first in range(0, len(durations), 512):
        histogram.add(durations[first : first + 512])
    assert histogram.total == len(durations)
    assert histogram.quantile(share) == pytest.approx(sorted(durations)[int(share * len(durations))], rel=CLOSE)
    assert histogram.maximum == pytest.approx(max(durations), rel=CLOSE)


@pytest.mark.parametrize("duration", [1e-7, 0.000123, 0.001, 1.0, 59.9, 3_600.0])
def test_histogram_error_is_below_one_percent(duration: float) -> None:
    histogram = Histogram()
    histogram.add([duration])
    assert histogram.quantile(0.5) == pytest.approx(duration, rel=CLOSE)
    assert histogram.quantile_ms(0.5) == round(histogram.quantile(0.5) * 1_000, 3)


def test_empty_histogram_returns_zero() -> None:
    assert (Histogram().quantile(0.5), Histogram().maximum, Histogram().total) == (0.0, 0.0, 0)


def test_histogram_merge_adds_counts() -> None:
    one, other, both = Histogram(), Histogram(), Histogram()
    one.add([0.001] * 3)
    other.add([0.001, 0.5])
    both.add([0.001] * 4 + [0.5])
    one.merge(Histogram(other.counts))
    assert one.counts == both.counts


def test_histogram_memory_is_bounded_by_range() -> None:
    rng = Random(1)
    histogram = Histogram()
    for _ in range(100):
        histogram.add([rng.uniform(0.001, 0.002) for _ in range(1_000)])
    assert histogram.total == 100_000
    assert len(histogram.counts) <= 130  # one octave has 128 buckets
