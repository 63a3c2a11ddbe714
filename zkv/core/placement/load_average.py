"""Averages of the bytes, requests and writes that shard leaders report. Lost with the coordinator's leadership."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from zkv.ids import ShardId

LONG_HALF_LIFE_MS: Final = 600_000  # for decisions on replica moves: see `range_balancer`
SHORT_HALF_LIFE_MS: Final = 60_000  # for leader transfers: single reports vary too much


@dataclass(slots=True)
class ShardLoadAverage:
    """The averages of one shard, for one version of its range. -1: not counted yet."""

    bytes: float = -1.0
    requests: float = -1.0
    requests_short: float = -1.0
    requests_long: float = -1.0
    version: int = 0
    writes: float = 0.0  # the part of the requests that every replica applies
    writes_short: float = 0.0
    writes_long: float = 0.0
    rounds: int = 0  # how many rates the averages contain

    def approach(self, short: float, long: float) -> None:
        """Move the short and the long averages by these fractions toward the last reported rates."""
        self.requests_short += (self.requests - self.requests_short) * short
        self.requests_long += (self.requests - self.requests_long) * long
        self.writes_short += (self.writes - self.writes_short) * short
        self.writes_long += (self.writes - self.writes_long) * long


class LoadAverages:
    """The latest reports and the averages of all shards."""

    def __init__(self) -> None:
        self.averages: dict[ShardId, ShardLoadAverage] = {}
        self._mean = (0.0, 0.0)
        self._averaged_ms = 0

    def clear(self) -> None:
        """Drop all reports."""
        self.averages.clear()

    def record(self, shard: ShardId, size: float, requests: float, version: int = 0, writes: float = -1) -> None:
        """Record the bytes and the request rate that a shard's leader reports. A value of -1 keeps the last one.

        `version` is the range version: a later one restarts the averages, and a report with an earlier one is ignored.
        If a node reports no `writes`, its requests count as reads.
        """
        average = self.averages.get(shard)
        if average is None or average.version < version:
            average = self.averages[shard] = ShardLoadAverage(version=version)
        if average.version > version:
            return
        if size >= 0:
            average.bytes = size
        if requests >= 0:
            average.requests, average.writes = requests, min(max(writes, 0), requests)
            if average.requests_long < 0:
                average.requests_long = average.requests_short = requests
                average.writes_long = average.writes_short = average.writes

    def average(self, now_ms: int) -> None:
        """Move each shard's short and long request averages toward its last reported rate, by the elapsed time.

        A new average is the mean of its rates so far. Otherwise, an error of the first report would last for long.
        It also updates the means over all shards, which `of` uses for unknown values.
        """
        elapsed_ms, self._averaged_ms = now_ms - self._averaged_ms, now_ms
        short, long = 1 - 0.5 ** (elapsed_ms / SHORT_HALF_LIFE_MS), 1 - 0.5 ** (elapsed_ms / LONG_HALF_LIFE_MS)
        for average in self.averages.values():
            if average.requests >= 0:
                average.rounds += 1
                least = 1 / average.rounds
                average.approach(max(short, least), max(long, least))
        sizes = [average.bytes for average in self.averages.values() if average.bytes >= 0]
        rates = [average.requests for average in self.averages.values() if average.requests >= 0]
        self._mean = (sum(sizes) / max(len(sizes), 1), sum(rates) / max(len(rates), 1))

    def of(self, shard: ShardId) -> ShardLoadAverage:
        """Return the averages of the shard. Unknown values are the mean of the other shards."""
        average = self.averages.get(shard)
        mean_size, mean_requests = self._mean
        if average is None:
            return ShardLoadAverage(mean_size, mean_requests, mean_requests, mean_requests)
        if average.bytes >= 0 and average.requests >= 0:
            return average
        has_requests = average.requests >= 0
        lately, steady = (
            (average.requests_short, average.requests_long) if has_requests else (mean_requests, mean_requests)
        )
        return ShardLoadAverage(
            average.bytes if average.bytes >= 0 else mean_size,
            average.requests if has_requests else mean_requests,
            lately,
            steady,
            writes_short=average.writes_short,
            writes_long=average.writes_long,
        )

    def retain(self, known: Collection[ShardId]) -> None:
        """Drop the averages of the shards that are not in `known`."""
        for dropped in [shard for shard in self.averages if shard not in known]:
            del self.averages[dropped]
