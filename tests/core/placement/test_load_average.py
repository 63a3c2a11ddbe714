"""Averages of reported shard loads, also over splits."""

from zkv.core.placement.load_average import SHORT_HALF_LIFE_MS, LoadAverages
from zkv.ids import ShardId

SHARD, OTHER = ShardId(1), ShardId(2)


def averages_of(*reports: tuple[float, float, int]) -> LoadAverages:
    """The averages after these reports of (bytes, requests, range version), one after the other."""
    averages = LoadAverages()
    for position, (size, requests, version) in enumerate(reports):
        averages.record(SHARD, size, requests, version)
        averages.average((position + 1) * 10 * SHORT_HALF_LIFE_MS)
    return averages


def test_split_discards_earlier_reports() -> None:
    average = averages_of((1_000, 800, 1), (500, 400, 2)).of(SHARD)
    assert (average.bytes, average.requests_short, average.requests_long) == (500, 400, 400)


def test_uncounted_shard_has_mean_load_of_others() -> None:
    averages = averages_of((1_000, 800, 1))
    averages.record(OTHER, 300, 30, 1)
    averages.record(SHARD, -1, -1, 2)
    averages.average(10)
    average = averages.of(SHARD)
    assert (average.bytes, average.requests_short, average.requests_long) == (300, 30, 30)


def test_report_of_older_range_version_is_ignored() -> None:
    averages = averages_of((500, 400, 2))
    averages.record(SHARD, 1_000, 800, 1)
    assert averages.of(SHARD).requests == 400


def test_first_report_counts_no_more_than_the_next_ones() -> None:
    averages = LoadAverages()
    for position, (requests, writes) in enumerate([(900, 300), (100, 100)]):
        averages.record(SHARD, 1_000, requests, writes=writes)
        averages.average(position * 10_000)
    assert (averages.of(SHARD).requests_long, averages.of(SHARD).writes_long) == (500, 200)


def test_requests_without_reported_writes_count_as_reads() -> None:
    assert averages_of((500, 400, 1)).of(SHARD).writes_long == 0
