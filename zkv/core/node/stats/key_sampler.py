"""A sample of the recently requested keys of each led shard.

Each interval keeps fewer than 2 * FRESH_MAX keys, at even distances. The sample consists of the last KEPT intervals, so
it covers the last seconds at any request rate.
"""

from collections import deque
from typing import Final, NamedTuple

from zkv.ids import ShardId

FRESH_MAX: Final = 64
KEPT: Final = 5
KEY_BYTES_MAX: Final = 256  # a longer key is cut


class Sampled(NamedTuple):
    """A sampled operation, with the lowest and the highest partition key of its commit or page.

    After a split between these two, each side has `work_if_divided` for it. `load_split` has the weights.
    """

    key: bytes
    lowest: bytes
    highest: bytes
    work: int
    work_if_divided: int


class KeySample:
    """The sampled operations of one interval, at even distances."""

    def __init__(self) -> None:
        self.kept: list[Sampled] = []
        self._step = 1
        self._passed = 0

    def wants_next(self) -> bool:
        """Count an operation, and return whether the caller must `add` it."""
        self._passed += 1
        return self._passed >= self._step

    def add(self, key: bytes, lowest: bytes, highest: bytes, work: int, work_if_divided: int) -> None:
        """Keep an operation. A full sample drops every second one."""
        self._passed, most = 0, KEY_BYTES_MAX
        self.kept.append(Sampled(key[:most], lowest[:most], highest[:most], work, work_if_divided))
        if len(self.kept) >= 2 * FRESH_MAX:
            del self.kept[::2]
            self._step *= 2


class KeySampler:
    """The samples of all led shards, each of at most KEPT + 1 intervals with 2 * FRESH_MAX keys."""

    def __init__(self) -> None:
        self._fresh: dict[ShardId, KeySample] = {}
        self._lots: dict[ShardId, tuple[int, deque[list[Sampled]]]] = {}  # range version, and the last intervals

    def lot(self, shard: ShardId) -> KeySample:
        """The sample of the present interval."""
        lot = self._fresh.get(shard)
        if lot is None:
            lot = self._fresh[shard] = KeySample()
        return lot

    def look(self, led: dict[ShardId, int]) -> None:
        """Begin the next interval. `led`: the shards to sample, with their range versions.

        A change of its range resets the sample of a shard.
        """
        fresh, self._fresh = self._fresh, {}
        before, self._lots = self._lots, {}
        for shard, version in led.items():
            held_version, lots = before.get(shard, (version, deque[list[Sampled]](maxlen=KEPT)))
            if held_version != version:
                lots = deque(maxlen=KEPT)
            elif shard in fresh or lots:
                lots.append(fresh[shard].kept if shard in fresh else [])
            self._lots[shard] = (version, lots)

    def shards(self) -> list[ShardId]:
        """The shards that are sampled."""
        return [*self._lots]

    def of(self, shard: ShardId) -> list[Sampled]:
        """The sampled operations of the last intervals, the oldest first."""
        _, lots = self._lots.get(shard, (0, ()))
        return [one for lot in lots for one in lot]

    def keys(self, shard: ShardId) -> list[bytes]:
        """The partition keys of these operations."""
        return [one.key for one in self.of(shard)]
