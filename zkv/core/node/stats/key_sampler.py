"""A sample of the recently requested keys of each led shard.

Each interval keeps fewer than 2 * FRESH_MAX keys, at even distances. The sample consists of the last KEPT intervals, so
it covers the last seconds at any request rate.
"""

from collections import deque
from typing import Final

from zkv.core.shardmap.key_groups import unit_start
from zkv.ids import ShardId

FRESH_MAX: Final = 64
KEPT: Final = 5
KEY_BYTES_MAX: Final = 256  # a longer key is cut


class KeySample:
    """The sampled keys of one interval, at even distances."""

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self._step = 1
        self._passed = 0

    def add(self, key: bytes) -> None:
        """Count a requested key, and keep it if it is the next to sample. A full sample drops every second key."""
        self._passed += 1
        if self._passed >= self._step:
            self._passed = 0
            self.keys.append(key[:KEY_BYTES_MAX])
            if len(self.keys) >= 2 * FRESH_MAX:
                del self.keys[::2]
                self._step *= 2


class KeySampler:
    """The samples of all led shards, each of at most KEPT + 1 intervals with 2 * FRESH_MAX keys."""

    def __init__(self) -> None:
        self._fresh: dict[ShardId, KeySample] = {}
        self._lots: dict[ShardId, tuple[int, deque[list[bytes]]]] = {}  # range version, and the last intervals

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
            held_version, lots = before.get(shard, (version, deque[list[bytes]](maxlen=KEPT)))
            if held_version != version:
                lots = deque(maxlen=KEPT)
            elif shard in fresh or lots:
                lots.append(fresh[shard].keys if shard in fresh else [])
            self._lots[shard] = (version, lots)

    def shards(self) -> list[ShardId]:
        """The shards that are sampled."""
        return [*self._lots]

    def with_keys(self) -> list[ShardId]:
        """The shards that have keys in any interval. One can be listed twice."""
        return [*self._fresh, *[shard for shard, (_, lots) in self._lots.items() if any(lots)]]

    def keys(self, shard: ShardId) -> list[bytes]:
        """The sampled partition keys of the last intervals."""
        _, lots = self._lots.get(shard, (0, ()))
        return [key for lot in lots for key in lot]

    def units(self, shard: ShardId, delimiter: bytes, cut: tuple[bytes, ...]) -> list[bytes]:
        """For each sampled key, the lowest one that no split separates from it. See `unit_start`."""
        return [unit_start(key, delimiter, cut) for key in self.keys(shard)]
