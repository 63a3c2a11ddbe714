"""The client's shard map. Broadcasts keep it current; replies show when a broadcast was lost. There is no polling.

Signs of a missed change are: a newer version in a reply or beacon, a gap, a key without a shard, an unknown table. Each
leads to one request for the whole map, unless the broadcast delivers the change within GRACE_MS.
"""

from typing import Final

from zkv.core.link_waits import wait_ms
from zkv.core.protocol.messages import READS_FINISHED, MapAnswer
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.core.shardmap.shard_map import ShardMap

GRACE_MS: Final = 50
_SHARDS_PER_MS: Final = 50  # the pause between two requests for an unknown table grows with the map, up to GRACE_MS
RETRY_MS: Final = 400  # a request for the map without a reply is repeated after this time


class MapCache:
    """The client's copy of the shard map, and the decision when to request it again.

    Requests for the map are numbered from 1, and `answered` is the latest one with an answer. So a caller can wait for
    a map that was requested after it saw a problem. `changed` is set when the map changes; the router then reroutes its
    requests and clears the flag.
    """

    def __init__(self) -> None:
        self.epoch = 0  # of a standby, if the client is its follower
        self.follower = MapFollower()
        self.changed = False
        self.answered = 0  # the latest request that was answered
        self._requested = 0  # the latest request that was sent
        self._requested_ms = -GRACE_MS
        self._needed = 1  # a request with at least this number must be answered
        self._version_seen = 0  # the newest version that a reply has shown
        self._due_ms: int | None = 0  # when to send the next request if a change is missing
        self._table_needed = 0  # the request for which a caller with an unknown table waits
        self._preferred = ""  # the address that gets the next request

    @property
    def map(self) -> ShardMap | None:
        """The map; None until the first one arrives."""
        return self.follower.map

    def on_broadcast(self, message: MapDelta | MapVersion | CoordinatorAddresses, now_ms: int) -> None:
        """Apply a broadcast to the map, and set `changed` if it was news. After a gap, schedule a map request."""
        before = (self._state(), self._publishers())
        self.follower.on_broadcast(message)
        if before != (self._state(), self._publishers()):
            self.changed = True
        if self.follower.wants_snapshot:
            self._schedule(now_ms + GRACE_MS, "")

    def learn(self, info: ShardDescriptor) -> bool:
        """Put the shard descriptor of a rejection into the map if it is newer. Returns whether the map has changed."""
        shard_map = self.map
        if shard_map is None or not shard_map.update_shard(info):
            return False
        self.changed = True
        return True

    def version_seen(self, version: int, address: str, now_ms: int) -> None:
        """Note that the process at `address` has this map version. If it is newer, request the map after GRACE_MS."""
        shard_map = self.map
        if shard_map is None or version <= shard_map.version:
            return
        if version > self._version_seen or self.follower.is_superseded_by(version):
            self._version_seen = version
            self._schedule(now_ms + GRACE_MS, address)

    def request_refresh(self, now_ms: int, address: str = "") -> int:
        """Schedule a request for the whole map, to `address` if possible, and return that request's number.

        It is due now, or GRACE_MS after the previous request if that is later.
        """
        self._needed = self._requested + 1
        self._schedule(now_ms, address)
        return self._needed

    def look_for_table(self, now_ms: int) -> int:
        """Request the map because a table is missing in it, and return the request's number.

        For a small map, the usual pause between two requests is shorter, because many calls in a row can each ask for a
        table that does not exist.
        """
        self._table_needed = self.request_refresh(now_ms)
        self._hurry(now_ms)
        return self._table_needed

    def _hurry(self, now_ms: int) -> None:
        if self._table_needed > self._requested == self.answered and self.map is not None and self._due_ms is not None:
            self._due_ms = min(self._due_ms, max(now_ms, self._requested_ms + len(self.map.shards) // _SHARDS_PER_MS))

    def next_ms(self) -> int | None:
        """When to request the map; None while no change is missing."""
        return self._due_ms if self._due_ms is not None and self._is_stale() else None

    def request_sent(self, now_ms: int, distance_ms: int = 0) -> tuple[int, str]:
        """Note that a request for the map is sent now, and schedule its repetition after RETRY_MS or more.

        Returns the number of the request and the preferred address ("": any).
        """
        self._requested += 1
        self._requested_ms = now_ms
        self._due_ms = now_ms + wait_ms(RETRY_MS, distance_ms)
        preferred, self._preferred = self._preferred, ""
        return self._requested, preferred

    def postpone(self, until_ms: int) -> None:
        """Delay the next request, because the answer to the last one is on its way."""
        self._due_ms = until_ms

    def request_failed(self, now_ms: int) -> None:
        """The last request could not be sent. Retry after GRACE_MS."""
        self._due_ms = now_ms + GRACE_MS

    def prefer(self, address: str) -> None:
        """Let the next request for the map go to this address, if it is usable. This schedules no request."""
        self._preferred = address

    def snapshot_received(self, answer: MapAnswer, now_ms: int) -> None:
        """Take in the answer to a request for the whole map, and schedule another if a change is still missing."""
        self.answered = max(self.answered, answer.id % READS_FINISHED)
        before, shards = self._state(), self.map.shards if self.map is not None else {}
        self.follower.on_snapshot(answer.map)
        after = self._state()
        # A node's map can differ from the coordinator's at the same version: it also has splits and merges that the
        # coordinator has not published yet, or that were aborted.
        if before != after or (self.map is not None and self.map.shards != shards):
            self.changed = True
        if before[0] not in (-1, after[0]):
            self._version_seen = 0  # versions of different coordinator groups are not comparable
        self._due_ms = now_ms + GRACE_MS if self._is_stale() else None
        self._hurry(now_ms)

    def _is_stale(self) -> bool:
        shard_map = self.map
        if shard_map is None or self.follower.wants_snapshot or self.answered < self._needed:
            return True
        return self._version_seen > shard_map.version

    def _schedule(self, due_ms: int, address: str) -> None:
        due_ms = max(due_ms, self._requested_ms + GRACE_MS)
        self._due_ms = due_ms if self._due_ms is None else min(self._due_ms, due_ms)
        self._preferred = address or self._preferred

    def _publishers(self) -> tuple[str, ...]:
        return () if self.map is None else self.map.publishers

    def _state(self) -> tuple[int, int]:
        shard_map = self.map
        return (-1, -1) if shard_map is None else (shard_map.incarnation, shard_map.version)
